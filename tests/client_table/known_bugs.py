"""The problems that clients cause themselves. docs/guides/clients.md describes them for users."""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class KnownBug:
    """Regular expressions for the whole name of a client and of an event, and for a part of a problem's text."""

    clients: str
    events: str
    problem: str


ANY = ".*"
ELECTIONS = "(?!added-partitions).*"
# The events in which a node goes away without a handover.
FAILURES = "killed-.*|paused-node|cut-off-node|restart-of-all"
# The events in which a node refuses connections or does not respond.
OUTAGES = f"{FAILURES}|rolling-restart|lagging-follower|removed-node"
# The events in which the follower of the consumers with a rack is missing from the metadata for long, and returns.
RETURNS = "killed-leader|cut-off-node|lagging-follower|restart-of-all"
# The events in which a running node loses its partitions while the late programs start.
MOVES_AT_START = "rolling-restart|paused-node|cut-off-node|failed-replica|reassignment"
LIBRDKAFKA = "confluent-kafka|debian-librdkafka|kcat"
WITH_STICKY_FOLLOWERS = f"{LIBRDKAFKA}|kafka-python|franz-go|kafkajs"

KNOWN_BUGS = (
    # A consumer stays with a follower that is gone, until its choice expires after five minutes or more.
    KnownBug(WITH_STICKY_FOLLOWERS, "killed-leader|cut-off-node", "rack-consumer stalled: during"),
    KnownBug(WITH_STICKY_FOLLOWERS, "removed-node", "rack-consumer stalled: after"),
    # KafkaJS forgets a follower that has stopped, and sends it no fetch that could be referred to the leader.
    KnownBug("kafkajs", "lagging-follower", "early-.*rack-consumer stalled: during"),
    # If their metadata lacks the follower that the leader names, these do not refresh it. Some ask again at once.
    KnownBug("kafka-python|aiokafka|java-2.8|kafkajs", RETURNS, "rack-consumer stalled: after"),
    KnownBug("aiokafka|java-2.8", f"{RETURNS}|rolling-restart", "rack-consumer looped: FETCH"),
    # Its choice of a follower expires after 5 s, which is as long as its previous fetch waits at that node.
    KnownBug("platformatic", ANY, "rack-consumer stalled"),
    # These clients keep asking the leader from their first metadata, even after another node has replaced it.
    KnownBug("aiokafka", MOVES_AT_START, "late-.*consumer stalled"),
    KnownBug("rskafka", MOVES_AT_START, "late-.* stalled"),
    # These repeat FindCoordinator without a pause while the node in the response refuses connections.
    KnownBug("kafka-python|kafka-python-2.0", "killed-coordinator", "consumer looped: FIND_COORDINATOR"),
    # These ask the same bootstrap node for as long as that accepts connections.
    KnownBug("kafkajs|platformatic", "cut-off-node", "stalled: during"),
    # By default, these clients retry only a few times, or not at all.
    KnownBug("kafka-python-2.0", ELECTIONS, "producer ended: (NotLeaderForPartition|KafkaConnection|RequestTimedOut)"),
    KnownBug("kafka-python-2.0", ANY, "ended: (NoBrokersAvailable|UnrecognizedBrokerVersion|NodeNotReady)"),
    KnownBug("kafka-python-2.0", OUTAGES, "late-.* ended: ValueError: Invalid file object"),  # a reset at its start
    KnownBug("sarama", OUTAGES, "ended: .*(connection re(fused|set)|broken pipe|EOF|available brokers|not connected)"),
    KnownBug("sarama", ELECTIONS, "producer ended: .*(not the leader|leadership election|circuit breaker)"),
    KnownBug("kafkajs", FAILURES, "ended: .*KafkaJS(NumberOfRetriesExceeded|Connection)"),
    KnownBug("platformatic", f"{FAILURES}|failed-replica", "ended: .*(failed 4 times|PLT_KFK_NETWORK)"),
    # These pass a temporary error on to the application.
    KnownBug("kafka-python", OUTAGES, "consumer ended: KafkaConnectionError"),
    KnownBug("aiokafka", "restart-of-all", "producer ended: NodeNotReadyError"),
    KnownBug("rskafka", "failed-replica", "ended: .*KafkaStorageError"),
    KnownBug("kafka-python-2.0", "failed-replica", "ended: UnknownError"),  # its name for KAFKA_STORAGE_ERROR
    KnownBug("franz-go", OUTAGES, "consumer ended: .*(unable to dial|closed the connection|connection reset|EOF)"),
    KnownBug("kcat", "restart-of-all", "ended: .*All broker connections are down"),
    KnownBug(LIBRDKAFKA, ELECTIONS, "consumer ended: .*Failed to fetch committed offsets.*Not coordinator"),
)


def is_known(client: str, event: str, problem: str) -> bool:
    return any(
        re.fullmatch(bug.clients, client) and re.fullmatch(bug.events, event) and re.search(bug.problem, problem)
        for bug in KNOWN_BUGS
    )
