"""Segments with their indexes and leader epochs: how batches are validated, stored, read and checked."""
