"""The pages about consumer groups, and about share groups as queues."""
