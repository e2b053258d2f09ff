"""`millstream partitions`. Read `partitions.py` first."""
