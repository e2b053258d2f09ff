"""`millstream topics`, `offsets` and `records`."""
