"""JSON Schema: schemas, their references and their compatibility. Read `schema.py` first."""
