"""Real nodes on real file systems whose power is cut, or whose disk fails. Needs Linux and root."""
