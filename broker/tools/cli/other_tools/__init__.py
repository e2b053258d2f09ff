"""Translates the command lines of Kafka's tools, kcat and rpk to ours. Read `other_names.py` first."""
