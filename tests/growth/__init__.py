"""Tests that an old, large node is as good as a new one. `test_growth.py` has the table, and `rows.py` explains it."""
