"""The console's only way to the cluster. Pages have no other access to the node, so they cannot forget a check.

A page gets a `Visitor`, whose requests and whose view of the metadata have the permissions of one user. Only these
readers use the permissions of the node, because they show more than a Kafka client could ask for:

| reader | what it returns |
|---|---|
| `Totals`, `TrafficHistory` | sums over the cluster, without names |
| `LogReader`, `LagReader` | offsets, sizes and ages, for topics and groups that a page has got from its visitor |
| `DeadLetters` | the failed jobs of a group, after it has checked the visitor |
| `SchemaCache` | the schemas that the visitor's records name |
"""
