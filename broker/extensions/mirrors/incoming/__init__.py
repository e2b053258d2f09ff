"""Copies the records of another cluster at equal offsets. Read `link.py` and `mirrored_partition.py` first."""
