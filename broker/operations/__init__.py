"""What users can change in a cluster, with the rules of each change. Commands, the console, set-up files and `Cluster`
all use these operations, so that they agree.

A function `plan_…(client, …)` reads the cluster, and returns a `Plan`. It changes nothing, and raises ClientError or
KafkaError for a wish that cannot be granted. The front end passes the plan to its `obtain_consent`, and calls
`apply(client, report)`. Operations block, print nothing, and work with any Kafka cluster.

Read `plan.py` first, then `record_deletion.py` as an example. Import each module by itself, because commands must
start fast.
"""
