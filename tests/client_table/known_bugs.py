"""The problems that do not fail the table. docs/guides/clients.md describes them for users.

These further symptoms and causes are known, but excuse no cell:

- kafka-python 2.0.2 raises `ValueError: Invalid file object` if its first connection is reset.
- Since 2.10, librdkafka looks for a moved group coordinator only when another connection of the producer opens or
  closes. So `send_offsets_to_transaction` hangs.
- librdkafka 2.16 can hang when it returns to its bootstrap addresses, and when a share worker closes as it joins.
- After OUT_OF_ORDER_SEQUENCE_NUMBER in one partition, librdkafka bumps its epoch, and repeats the unacknowledged
  batches of all partitions. The broker cannot recognise those that it has stored.
- At `close`, the auto-commit of librdkafka includes transactional records that the application never received.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

# Where the client has shown the same symptom with Apache Kafka 4.4. Many symptoms are races, which one run can miss.
SAME_CELL, OTHER_EVENT, NOT_SEEN = "also on Kafka", "on Kafka in another event", "not seen on Kafka"
# For a bug that the client's source shows, whatever the broker. The comment of its entry names the place.
IN_SOURCE = "in the client's source"
# For a bug that also shows while nothing happens to the cluster.
ANY_EVENT = "any event"


@dataclass(frozen=True)
class KnownBug:
    """An excuse for one cell. `symptom` is a regular expression for a part of a problem's text."""

    client: str
    event: str
    symptom: str
    on_kafka: str

    def __str__(self) -> str:
        return f"{self.client}, {self.event}: {self.symptom} ({self.on_kafka})"


KNOWN_BUGS = (
    # A consumer stays with a follower that is gone, until its choice expires after five minutes or more.
    KnownBug("kafka-python", "killed-leader", "rack-consumer stalled: during", OTHER_EVENT),
    KnownBug("debian-librdkafka", "killed-leader", "rack-consumer stalled: during", SAME_CELL),
    KnownBug("kcat", "killed-leader", "rack-consumer stalled: during", SAME_CELL),
    KnownBug("franz-go", "killed-leader", "rack-consumer stalled: during", SAME_CELL),
    KnownBug("franz-go", "cut-off-node", "rack-consumer stalled: during", SAME_CELL),
    KnownBug("kafkajs", "killed-leader", "rack-consumer stalled: during", SAME_CELL),
    KnownBug("kafkajs", "cut-off-node", "rack-consumer stalled: during", SAME_CELL),
    KnownBug("kafkajs", "lagging-follower", "rack-consumer stalled: during", SAME_CELL),
    # If its metadata lacks the node that it was referred to, it neither refreshes that nor returns to the leader.
    KnownBug("kafkajs", "killed-leader", "rack-consumer stalled: after", SAME_CELL),
    KnownBug("kafkajs", "removed-node", "rack-consumer stalled: after", SAME_CELL),
    KnownBug("kafkajs", "restart-of-all", "rack-consumer stalled: after", OTHER_EVENT),
    # That node is the leader to which a stopping follower referred it. On Kafka, it is a follower that stops last.
    KnownBug("kafkajs", "rolling-restart", "rack-consumer stalled: after", SAME_CELL),
    # The consumer uses a follower for 5 s. Its previous fetch can wait at that follower for all of those 5 s.
    KnownBug("platformatic", "rolling-restart", "rack-consumer stalled", OTHER_EVENT),
    KnownBug("platformatic", "paused-node", "rack-consumer stalled", OTHER_EVENT),
    KnownBug("platformatic", "cut-off-node", "rack-consumer stalled", SAME_CELL),
    KnownBug("platformatic", "lagging-follower", "rack-consumer stalled", OTHER_EVENT),
    # On a quiet topic, that needs no event: with either broker, it can go on for more than 90 s from the start.
    KnownBug("platformatic", ANY_EVENT, "quiet-rack-consumer stalled", SAME_CELL),
    # It sends the leader epoch of its last records. The follower fences that, and the leader refers it back.
    KnownBug("platformatic", "reassignment", "rack-consumer stalled", SAME_CELL),
    KnownBug("platformatic", "restart-of-all", "rack-consumer stalled: after", SAME_CELL),
    # This client keeps asking the leader from its first metadata, even after another node has replaced it.
    KnownBug("rskafka", "paused-node", "late-.* stalled", OTHER_EVENT),
    KnownBug("rskafka", "cut-off-node", "late-.* stalled", OTHER_EVENT),
    KnownBug("rskafka", "restart-of-all", "late-.* stalled", OTHER_EVENT),
    KnownBug("rskafka", "reassignment", "late-.* stalled", SAME_CELL),
    # If that leader names another one, `get` in client/partition.rs (0.6.0) invalidates the cache with the generation
    # of its uncached request, which has none.
    KnownBug("rskafka", "failed-replica", "late-.* stalled: during", IN_SOURCE),
    # A running consumer can stay with a leader that is cut off, until that leader returns.
    KnownBug("rskafka", "cut-off-node", "early-.*consumer stalled: during", SAME_CELL),
    # The consumer repeats FindCoordinator without a pause while its coordinator refuses connections.
    KnownBug("kafka-python", "killed-coordinator", "consumer looped: FIND_COORDINATOR", SAME_CELL),
    KnownBug("kafka-python-2.0", "killed-coordinator", "consumer looped: FIND_COORDINATOR", SAME_CELL),
    # These ask the same bootstrap node for as long as that accepts connections.
    KnownBug("kafkajs", "cut-off-node", "stalled: during", SAME_CELL),
    KnownBug("platformatic", "cut-off-node", "stalled: during", SAME_CELL),
    # A new share worker can keep reconnecting to a cut-off node, although that node closes each connection.
    KnownBug("confluent-kafka", "cut-off-node", "late-.*share-worker stalled: during", NOT_SEEN),
    # By default, these clients retry only a few times, or not at all.
    KnownBug("kafka-python-2.0", "rolling-restart", "producer ended: NotLeaderForPartition", SAME_CELL),
    KnownBug("kafka-python-2.0", "paused-node", "producer ended: NotLeaderForPartition", SAME_CELL),
    KnownBug("kafka-python-2.0", "cut-off-node", "producer ended: NotLeaderForPartition", SAME_CELL),
    KnownBug("kafka-python-2.0", "lagging-follower", "producer ended: NotLeaderForPartition", SAME_CELL),
    KnownBug("kafka-python-2.0", "failed-replica", "producer ended: NotLeaderForPartition", SAME_CELL),
    # This is its name for KAFKA_STORAGE_ERROR. On Kafka, which exits instead, the same producers end with other errors.
    KnownBug("kafka-python-2.0", "failed-replica", "producer ended: UnknownError", SAME_CELL),
    KnownBug("kafka-python-2.0", "reassignment", "producer ended: NotLeaderForPartition", SAME_CELL),
    KnownBug("kafka-python-2.0", "removed-node", "producer ended: NotLeaderForPartition", OTHER_EVENT),
    KnownBug("kafka-python-2.0", "restart-of-all", "producer ended: KafkaConnectionError", SAME_CELL),
    KnownBug("kafka-python-2.0", "paused-node", "ended: NoBrokersAvailable", OTHER_EVENT),
    KnownBug("kafka-python-2.0", "restart-of-all", "ended: NoBrokersAvailable", OTHER_EVENT),
    KnownBug("sarama", "killed-leader", "ended: .*(connection re(fused|set)|EOF|available brokers)", SAME_CELL),
    KnownBug("sarama", "killed-coordinator", "ended: .*(connection re(fused|set)|EOF|available brokers)", SAME_CELL),
    KnownBug("sarama", "restart-of-all", "ended: .*(connection re(fused|set)|EOF|available brokers)", SAME_CELL),
    KnownBug("sarama", "restart-of-all", "ended: .*(leadership election|circuit breaker)", SAME_CELL),
    KnownBug("kafkajs", "killed-leader", "ended: .*KafkaJS(NumberOfRetriesExceeded|Connection)", SAME_CELL),
    KnownBug("kafkajs", "cut-off-node", "ended: .*KafkaJS(NumberOfRetriesExceeded|Connection)", OTHER_EVENT),
    KnownBug("kafkajs", "restart-of-all", "ended: .*KafkaJS(NumberOfRetriesExceeded|Connection)", SAME_CELL),
    KnownBug("platformatic", "killed-leader", "ended: .*failed 4 times", SAME_CELL),
    KnownBug("platformatic", "killed-coordinator", "ended: .*failed 4 times", SAME_CELL),
    KnownBug("platformatic", "cut-off-node", "ended: .*failed 4 times", SAME_CELL),
    KnownBug("platformatic", "restart-of-all", "ended: .*failed 4 times", SAME_CELL),
    # The consumer retries a fetch at the new leader, and reuses the session epoch of another fetch that waits there:
    # `#fetch` in clients/consumer/consumer.js (2.12.1) chooses the node again, and only a response advances the epoch.
    KnownBug("platformatic", "reassignment", "consumer ended: .*fetch session epoch is invalid", IN_SOURCE),
    # These clients pass a temporary error on to the application.
    KnownBug("sarama", "removed-node", "early-.*consumer ended: dial tcp .*connection refused", SAME_CELL),
    KnownBug("kafka-python", "killed-leader", "consumer ended: KafkaConnectionError", SAME_CELL),
    KnownBug("kafka-python", "killed-coordinator", "consumer ended: KafkaConnectionError", OTHER_EVENT),
    KnownBug("kafka-python", "restart-of-all", "consumer ended: KafkaConnectionError", SAME_CELL),
    KnownBug("kafka-python", "restart-of-all", "consumer ended: .*Unable to bootstrap", SAME_CELL),
    KnownBug("sarama", "failed-replica", "producer ended: .*Disk error", NOT_SEEN),
    KnownBug("rskafka", "failed-replica", "ended: .*KafkaStorageError", NOT_SEEN),
    KnownBug("franz-go", "killed-coordinator", "consumer ended: .*unable to dial", SAME_CELL),
    KnownBug("franz-go", "restart-of-all", "consumer ended: .*unable to dial", SAME_CELL),
    # At its start, the first bootstrap address refuses the connection before librdkafka has added the others.
    KnownBug("kcat", "killed-leader", "late-.* ended: .*1/1 brokers are down", OTHER_EVENT),
    # The only node in its metadata stops during a FindCoordinator. Kafka shows this when its nodes stop one by one.
    KnownBug("kafkajs", "restart-of-all", "consumer ended: .*KafkaJSGroupCoordinatorNotFound", OTHER_EVENT),
    # The coordinator has moved between JoinGroup and SyncGroup. Kafka shows this when a proxy delays the SyncGroup.
    KnownBug("franz-go", "reassignment", "late-.*consumer ended: unable to join .*UNKNOWN_MEMBER_ID", SAME_CELL),
    KnownBug("kcat", "restart-of-all", "ended: .*All broker connections are down", SAME_CELL),
    # A node stops before its first response on a new connection. Kafka shows this when a proxy delays ApiVersions.
    KnownBug("franz-go", "restart-of-all", "consumer ended: broker closed the connection immediately", SAME_CELL),
    # The node that stopped last leads alone, until a follower is in sync again. The client does not retry.
    KnownBug("rskafka", "restart-of-all", "producer ended: .*NotEnoughReplicas", SAME_CELL),
)


def known_bug(client: str, event: str, problem: str) -> KnownBug | None:
    of_cell = (bug for bug in KNOWN_BUGS if bug.client == client and bug.event in (event, ANY_EVENT))
    return next((bug for bug in of_cell if re.search(bug.symptom, problem)), None)
