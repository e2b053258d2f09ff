"""Opens the logs at a start, and applies the journal to them."""
