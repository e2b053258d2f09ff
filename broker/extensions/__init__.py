"""Optional parts of a node. Each one is imported only when a setting or a command asks for it.

They import the broker's modules. The node's own code imports them only in `node/optional_parts.py`.
"""
