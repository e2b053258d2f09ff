"""Segments with their indexes and leader epochs: how batches are validated, stored, read and checked.

Read `segment.py` first, then `log_segments.py`. Appends pass `validation.py`, and fetches use `reading.py`.
"""
