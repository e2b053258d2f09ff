"""Has nodes find and repair damaged bytes in their replicas, and gives up the records that cannot be repaired."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import CheckLogRequest, CheckLogResponse

# How long a node may take for one segment. The repair of a compacted partition can copy all of it.
SEGMENT_WAIT_S = 3600.0


@dataclass(frozen=True, slots=True)
class Replica:
    topic: str
    topic_id: bytes
    partition: int
    node: int


@dataclass(frozen=True, slots=True)
class Damage:
    """A damaged range of offsets in a replica. `problem` says why it was not repaired, or is None after a repair."""

    topic: str
    partition: int
    node: int
    file: str
    first_offset: int
    last_offset: int
    problem: str | None


@dataclass(slots=True)
class Findings:
    replicas: int = 0
    bytes: int = 0
    damage: list[Damage] = field(default_factory=list)
    # Replicas that could not be checked, with the reason.
    unchecked: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True, kw_only=True)
class DamageRemoval(Plan):
    """Removes the damaged batches of `replicas`, unless another replica can repair them by now."""

    replicas: Sequence[Replica]

    @property
    def consent(self) -> Consent:
        return Consent.ACCEPTANCE if self.losses else Consent.NONE

    @property
    def phrase(self) -> str:
        return "lose records"

    def apply(self, client: Client, report: Report = SILENT) -> Result[Findings]:
        return Result(_check_all(client, self.replicas, gives_up=True))


def plan_removal(replicas: Sequence[Replica], findings: Findings) -> DamageRemoval:
    """The plan for the damage that `check_and_repair` has left in these replicas."""
    left = [damage for damage in findings.damage if damage.problem]
    places = {(damage.topic, damage.partition, damage.node) for damage in left}
    advice = "They are lost for good. If you can start a missing node again or restore a backup, do that instead."
    unknown = [f"The damage is not known for {place}." for place in findings.unchecked]
    return DamageRemoval(
        title="Give up the damaged records that cannot be repaired",
        losses=[
            f"This gives up the offsets {damage.first_offset} to {damage.last_offset} of "
            f"{damage.topic}-{damage.partition} on node {damage.node}."
            for damage in left
        ],
        notes=[advice, *unknown] if left else unknown,
        replicas=[replica for replica in replicas if (replica.topic, replica.partition, replica.node) in places],
    )


def check_and_repair(client: Client, replicas: Sequence[Replica]) -> Findings:
    """A repair loses nothing, and the nodes make it unasked in their own checks. So it needs no plan."""
    return _check_all(client, replicas, gives_up=False)


def list_replicas(client: Client, wanted: list[TopicPartition] | None) -> Iterator[Replica]:
    keys = None if wanted is None else set(wanted)
    topics = client.topics(None if keys is None else sorted({topic for topic, _ in keys}))
    for topic in sorted(topics, key=lambda topic: topic.name or ""):
        for partition in sorted(topic.partitions, key=lambda partition: partition.partition_index):
            if keys is None or (topic.name, partition.partition_index) in keys:
                for node in sorted(partition.replica_nodes):
                    yield Replica(topic.name or "", topic.topic_id, partition.partition_index, node)


def _check_all(client: Client, replicas: Sequence[Replica], *, gives_up: bool) -> Findings:
    findings = Findings()
    available = set(client.brokers())
    failures = {each.node: "it is not available" for each in replicas if each.node not in available}
    for replica in replicas:
        try:
            if replica.node not in failures:
                _check(client, replica, findings, gives_up=gives_up)
        except ClientError as error:
            failures[replica.node] = str(error)
        except KafkaError as error:
            if error.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                raise
            findings.unchecked.append(f"{replica.topic}-{replica.partition} on node {replica.node}: {error}")
    findings.unchecked += [f"node {node}: {reason}" for node, reason in sorted(failures.items())]
    return findings


def _check(client: Client, replica: Replica, findings: Findings, *, gives_up: bool) -> None:
    """Have the node check a replica for damage, one segment per request, and add the results to `findings`.

    Raises ClientError if the node does not answer, and KafkaError if it answers with an error."""
    offset = 0
    while offset >= 0:
        request = CheckLogRequest(
            topic_id=replica.topic_id, partition=replica.partition, offset=offset, gives_up=gives_up
        )
        response = client.broker(replica.node).send(request, CheckLogResponse, extra_wait_s=SEGMENT_WAIT_S)
        if response.error_code:
            raise KafkaError(ErrorCode(response.error_code), response.error_message or "")
        findings.bytes += response.size_bytes
        for each in response.damage:
            place = (replica.topic, replica.partition, replica.node, response.path)
            findings.damage.append(Damage(*place, each.start_offset, each.end_offset - 1, response.problem or None))
        offset = response.next_offset
    findings.replicas += 1
