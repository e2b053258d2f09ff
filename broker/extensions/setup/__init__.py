"""What a node does with a set-up file: it applies the file at its start, and returns a test's cluster to it.

`broker/setup/` reads and applies files. Read `node_setup.py` first, and `node_reset.py` for tests.
"""
