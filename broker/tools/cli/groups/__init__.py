"""`millstream groups`. Read `groups.py` first."""
