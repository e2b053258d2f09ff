"""`millstream partitions check`: find damaged bytes in the replicas of partitions, and have them repaired."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.text.printing import size_text
from millstream.broker.tools.cli.options import Json, Yes, confirm, named_partitions
from millstream.broker.tools.cli.output import counted, say, show_json, show_rows
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import CheckLogRequest, CheckLogResponse

CONFIRMATION = "lose records"
# How long a node may take for one segment. The repair of a compacted partition can copy all of it.
SEGMENT_WAIT_S = 3600.0
COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "node": "NODE", "offsets": "OFFSETS", "result": "RESULT"}


@dataclass(frozen=True, slots=True)
class Replica:
    topic: str
    topic_id: bytes
    partition: int
    node: int


@dataclass(frozen=True, slots=True)
class Found:
    """A damaged range of offsets in a replica. `problem` says why it was not repaired, or is None after a repair."""

    topic: str
    partition: int
    node: int
    file: str
    first_offset: int
    last_offset: int
    problem: str | None


@dataclass(slots=True)
class Report:
    replicas: int = 0
    bytes: int = 0
    damage: list[Found] = field(default_factory=list)
    # Replicas that could not be checked, with the reason.
    unchecked: list[str] = field(default_factory=list)


def check(
    client: Client,
    partitions: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC[:PARTITION,...]", help="Topics, or some of their partitions. Default: all."),
    ] = None,
    node: Annotated[int | None, typer.Option("--node", metavar="ID", help="Only the replicas on this node.")] = None,
    give_up: Annotated[
        bool, typer.Option("--give-up", help="Remove damaged batches that no running replica has. Records are lost.")
    ] = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Check the files of replicas for damaged bytes now, and repair them from other replicas.

    The nodes read as fast as they can. The exit status is 1 if damage is left, or if a replica could not be checked.

    \b
    Examples:
      millstream partitions check orders
      millstream partitions check --node 2
      millstream partitions check orders:0 --give-up
    """
    if give_up and not partitions:
        raise typer.BadParameter("name the partitions whose records may be lost", param_hint="--give-up")
    wanted = named_partitions(client, partitions) if partitions else None
    replicas = [each for each in _replicas(client, wanted) if node in (None, each.node)]
    if node is not None and not replicas and node not in client.brokers():
        raise ClientError(f"there is no node {node}; the available nodes are: {', '.join(map(str, client.brokers()))}")
    report = _check_all(client, replicas, gives_up=False)
    if give_up:
        _give_up(client, replicas, report, yes=yes)
    _show(report, repaired="repaired or given up" if give_up else "repaired", as_json=as_json)
    if report.unchecked or any(found.problem for found in report.damage):
        raise typer.Exit(1)


def _give_up(client: Client, replicas: list[Replica], report: Report, *, yes: bool) -> None:
    """Name the damaged records that the check could not repair, remove them, and update `report`."""
    left = [found for found in report.damage if found.problem]
    for each in left:
        place = f"{each.topic}-{each.partition} on node {each.node}"
        say(f"This gives up the offsets {each.first_offset} to {each.last_offset} of {place}.")
    if left and not yes:
        say("They are lost for good. If you can start a missing node again or restore a backup, do that instead.")
        confirm(CONFIRMATION, otherwise="nothing was given up")
    places = {(each.topic, each.partition, each.node) for each in left}
    damaged = [each for each in replicas if (each.topic, each.partition, each.node) in places]
    again = _check_all(client, damaged, gives_up=True)
    report.damage = [found for found in report.damage if not found.problem] + again.damage
    report.unchecked += again.unchecked


def _replicas(client: Client, wanted: list[TopicPartition] | None) -> Iterator[Replica]:
    keys = None if wanted is None else set(wanted)
    topics = client.topics(None if keys is None else sorted({topic for topic, _ in keys}))
    for topic in sorted(topics, key=lambda topic: topic.name or ""):
        for partition in sorted(topic.partitions, key=lambda partition: partition.partition_index):
            if keys is None or (topic.name, partition.partition_index) in keys:
                for node in sorted(partition.replica_nodes):
                    yield Replica(topic.name or "", topic.topic_id, partition.partition_index, node)


def _check_all(client: Client, replicas: list[Replica], *, gives_up: bool) -> Report:
    report = Report()
    available = set(client.brokers())
    failures = {each.node: "it is not available" for each in replicas if each.node not in available}
    for replica in replicas:
        try:
            if replica.node not in failures:
                _check(client, replica, report, gives_up=gives_up)
        except ClientError as error:
            failures[replica.node] = str(error)
        except KafkaError as error:
            if error.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                raise
            report.unchecked.append(f"{replica.topic}-{replica.partition} on node {replica.node}: {error}")
    report.unchecked += [f"node {node}: {reason}" for node, reason in sorted(failures.items())]
    return report


def _check(client: Client, replica: Replica, report: Report, *, gives_up: bool) -> None:
    """Have the node check a replica for damage, one segment per request, and add the results to `report`.

    Raises ClientError if the node does not answer, and KafkaError if it answers with an error."""
    offset = 0
    while offset >= 0:
        request = CheckLogRequest(
            topic_id=replica.topic_id, partition=replica.partition, offset=offset, gives_up=gives_up
        )
        response = client.broker(replica.node).send(request, CheckLogResponse, extra_wait_s=SEGMENT_WAIT_S)
        if response.error_code:
            raise KafkaError(ErrorCode(response.error_code), response.error_message or "")
        report.bytes += response.size_bytes
        for each in response.damage:
            place = (replica.topic, replica.partition, replica.node, response.path)
            report.damage.append(Found(*place, each.start_offset, each.end_offset - 1, response.problem or None))
        offset = response.next_offset
    report.replicas += 1


def _show(report: Report, *, repaired: str, as_json: bool) -> None:
    if as_json:
        show_json(asdict(report))
        return
    rows = [
        asdict(found)
        | {
            "offsets": f"{found.first_offset} to {found.last_offset}",
            "result": f"not repaired: {found.problem}" if found.problem else repaired,
        }
        for found in report.damage
    ]
    if rows:
        show_rows(rows, columns=COLUMNS, as_json=False)
    for unchecked in report.unchecked:
        say(f"Could not check {unchecked}")
    checked = f"Checked {counted(report.replicas, 'replica')} with {size_text(report.bytes)}."
    if any(found.problem for found in report.damage):
        say(
            f"{checked} Damage is left. Start the other replicas, or stop the node and restore the file from a backup. "
            "To give these records up, add --give-up."
        )
    else:
        say(f"{checked} {'No damage is left' if rows else 'No damage was found'} in them.")
