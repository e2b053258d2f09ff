"""A failover or a repair never makes things worse. Each invariant returns how it is violated, or None."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import PurePosixPath

from millstream.broker.health.findings import Finding
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from simulation.invariants.history import History
from simulation.invariants.run_result import name_of, short
from simulation.invariants.transactions import REPLACED

Values = Mapping[TopicPartition, Collection[bytes | None]]

# `invariants_of_transactions` checks that a producer with one of these errors was really fenced.
_FENCED = {*REPLACED, ErrorCode.INVALID_PRODUCER_ID_MAPPING}


def kills_alone_lose_no_acknowledged_record(history: History, of_leaders: Values) -> str | None:
    """In any `flush` mode, because a kill leaves the page cache. All producers use acks=all."""
    return _first_missing(history, of_leaders, "its leader lacks it")


def a_repair_never_deletes_the_last_intact_copy(history: History, intact: Values) -> str | None:
    """`intact` are the values in the segments of all nodes, including directories that were set aside."""
    return _first_missing(history, intact, "no segment of any node has it intact")


def _first_missing(history: History, found: Values, problem: str) -> str | None:
    for partition, values in found.items():
        for value in history.acknowledged_values(partition):
            if value not in values:
                return f"{short(value)!r} of {name_of(partition)} was acknowledged, and {problem}"
    return None


def a_correct_client_gets_no_fatal_error(history: History, provoked: Collection[ErrorCode] = ()) -> str | None:
    """`provoked` are the errors of requests that the scenario makes wrong on purpose."""
    for error in history.errors:
        if not error.code.retriable and error.code not in provoked:
            return f"{error.client} got {error.code.name} for {name_of(error.partition)} at {error.at}"
    for failure in history.producer_failures:
        if failure.code not in _FENCED:
            return f"{failure.client} got {failure.code.name} for {failure.request} at {failure.at}"
    return None


def a_correct_client_skips_no_record(history: History) -> str | None:
    """Every reset counts, because it is only luck if no record has arrived since the consumer's position."""
    for reset in history.resets:
        return (
            f"node {reset.node_id} made {reset.client} move from offset {reset.offset} of {name_of(reset.partition)} "
            f"to {reset.new_offset} at {reset.at}"
        )
    return None


def leader_epochs_stop_rising(earlier: Mapping[TopicPartition, int], later: Mapping[TopicPartition, int]) -> str | None:
    for partition, epoch in earlier.items():
        if later.get(partition, epoch) > epoch:
            return f"{name_of(partition)} went from epoch {epoch} to {later[partition]} long after the last fault"
    return None


def consumers_reach_the_end(history: History) -> str | None:
    for (client, partition), offset in history.final_offsets.items():
        if (client, partition) not in history.finished:
            return f"{client} has not reached offset {offset} of {name_of(partition)}"
    return None


def health_names_all_space_that_a_repair_has_left(
    node_id: int, leftovers: Mapping[str, int], findings: Sequence[Finding]
) -> str | None:
    """`leftovers` are sizes by path in the data directory. A finding must contain the name, suffix or partition."""
    for name, size_bytes in leftovers.items():
        path = PurePosixPath(name)
        words, partition = (path.name, f"*{path.suffix}"), path.parts[0].partition(".")[0]
        if not any(partition in each.partitions or any(word in each.text for word in words) for each in findings):
            return (
                f"{name} takes {size_bytes} bytes on node {node_id}, which reports {[each.text for each in findings]}"
            )
    return None
