"""The pages about the subjects of the schema registry."""
