"""Commands that administer a cluster: settings, users, permissions, the quorum and faults."""
