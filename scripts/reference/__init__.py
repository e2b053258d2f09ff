"""Generates the pages of docs/reference/ from the code. Each module has the `page` of one subject."""
