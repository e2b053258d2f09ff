"""The log of one replica, with its appends and truncations."""
