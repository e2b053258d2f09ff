"""Standard clients under restarts and failures. README.md describes the table."""
