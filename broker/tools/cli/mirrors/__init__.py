"""`millstream mirrors`. Read `mirrors.py` first."""
