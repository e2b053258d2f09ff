"""Carries out `millstream mirrors` on a node. Read `commands.py` first."""
