"""The tests of `tests/broker/permissions`: `rows.py` checks a row, in a `Scene` of its own on a `SecuredNode`."""
