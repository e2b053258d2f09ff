"""Compares the two sides of a mirror by reading both as a client. Read `comparison.py` first."""
