"""The overview, the pages about nodes, and moves of partitions between them."""
