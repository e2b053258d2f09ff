"""`millstream produce` and `consume`. Read `produce.py` and `consume.py` first."""
