"""Optional parts of a node. Each one is imported only when a setting or a command asks for it.

They build on the broker. The broker knows them only in `node/optional_parts.py`.
"""
