"""Protobuf: schemas, their compatibility, and values. Read `schema.py` first."""
