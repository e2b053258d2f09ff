"""What all pages use to write HTML: elements, the frame of a page, and charts."""
