"""Copies all but the records: settings, groups, ACLs and schemas.

What is not copied is reported. Read `steps.py` first.
"""
