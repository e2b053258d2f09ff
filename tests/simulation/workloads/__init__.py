"""The sets of clients that a scenario starts. Read `workload.py` first."""
