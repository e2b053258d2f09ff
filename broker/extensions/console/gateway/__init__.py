"""The console's only way to the cluster. Pages have no other access to the node, so they cannot forget a check.

A page gets a `Visitor`, which stands for the logged-in user. Its requests and its view of the metadata are limited to
that user's permissions. Only the classes below use the node's own permissions, because they show more than a Kafka
client could ask for:

| reader | what it returns |
|---|---|
| `Totals`, `TrafficHistory` | sums over the cluster, without names |
| `LogReader`, `LagReader` | offsets, sizes and ages, for topics and groups that the visitor was allowed to see |
"""
