"""Single bugs in the production code, which the invariants must detect."""
