"""What must hold during a run and after it. Read `checker.py` first."""
