"""File access, the names of a node's files, and the formats of journal entries and checkpoint files."""
