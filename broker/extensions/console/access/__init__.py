"""The page about users, ACLs and quotas."""
