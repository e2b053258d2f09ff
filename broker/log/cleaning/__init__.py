"""Removes and replaces segments: retention, compaction and repair."""
