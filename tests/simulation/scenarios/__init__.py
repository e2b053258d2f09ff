"""Seeded runs, which combine a workload, faults and invariants. Read `scenario.py` first."""
