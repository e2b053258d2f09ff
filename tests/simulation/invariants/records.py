"""Invariants of records, checked after a run. They compare the acknowledgements of producers, the logs of replicas and
the records that consumers received.

The name of each function is the rule. It returns a description of the first violation, or None.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from millstream.protocol import TopicPartition
from simulation.invariants.history import Outcome
from simulation.invariants.run_result import LogRecord, RunResult, name_of, short

# --- producers and replicas ---


def every_acknowledged_record_is_on_every_in_sync_replica(run_result: RunResult) -> str | None:
    """At the offset in the acknowledgement, if it had one."""
    held = {
        (partition, node_id): {record.value: record.offset for record in log}
        for partition, node_id, log in run_result.each_log()
    }
    removed = {partition: run_result.may_be_removed(partition) for partition in run_result.logs}
    for send in run_result.acknowledged():
        for node_id in run_result.logs.get(send.partition, {}):
            offsets = held[send.partition, node_id]
            for number, value in enumerate(send.values):
                if value not in offsets and value in removed[send.partition]:
                    continue
                promised = send.base_offset + number if send.base_offset >= 0 else None
                found = offsets.get(value)
                if found is None or promised not in (None, found):
                    there = "it is missing" if found is None else f"it is at {found}"
                    return (
                        f"{short(value)!r} was acknowledged to {send.producer} at {send.ended} for offset {promised} "
                        f"of {name_of(send.partition)}; on node {node_id} {there}, the log has {len(offsets)} records"
                    )
    return None


def every_written_partition_has_in_sync_replicas(run_result: RunResult) -> str | None:
    """Otherwise, the other rules would check nothing."""
    for send in run_result.acknowledged():
        if not run_result.logs.get(send.partition) and send.partition not in run_result.deleted:
            return f"{short(send.values[0])!r} was acknowledged, but {name_of(send.partition)} has no in-sync replica"
    return None


def no_record_is_stored_twice(run_result: RunResult) -> str | None:
    for partition, node_id, log in run_result.each_log():
        first_at: dict[bytes | None, int] = {}
        for record in _data(log):
            first = first_at.setdefault(record.value, record.offset)
            if first != record.offset:
                return (
                    f"{short(record.value)!r} is at {first} and at {record.offset} of {name_of(partition)} on node "
                    f"{node_id}"
                )
    return None


def _data(log: Sequence[LogRecord]) -> Iterator[LogRecord]:
    """The records without transaction markers."""
    return (record for record in log if not record.is_control)


def records_are_in_the_order_in_which_they_were_sent(run_result: RunResult) -> str | None:
    """This applies to idempotent producers. Other batches without a response may be appended late."""
    order = {
        value: (send, number) for number, (value, send) in enumerate(run_result.senders().items()) if send.is_idempotent
    }
    for partition, node_id, log in run_result.each_log():
        newest: dict[str, tuple[int, bytes]] = {}
        for record in log:
            if record.value not in order:
                continue
            send, number = order[record.value]
            before = newest.get(send.producer)
            if before is not None and before[0] > number:
                return (
                    f"{short(record.value)!r} comes after {short(before[1])!r}, which was sent later, at "
                    f"{record.offset} of {name_of(partition)} on node {node_id}"
                )
            newest[send.producer] = (number, record.value)
    return None


def a_batch_is_whole_or_absent(run_result: RunResult) -> str | None:
    for partition, node_id, log in run_result.each_log():
        offsets = {record.value: record.offset for record in log}
        for send in run_result.history.sends:
            if send.partition == partition:
                found = [offsets.get(value) for value in send.values]
                first = found[0]
                whole = first is not None and found == list(range(first, first + len(found)))
                if not whole and found != [None] * len(found):
                    return f"the records of one batch are at {found} of {name_of(partition)} on node {node_id}: {send}"
    return None


def rejected_records_are_not_stored(run_result: RunResult) -> str | None:
    failed = {
        value: send for send in run_result.history.sends if send.outcome is Outcome.FAILED for value in send.values
    }
    for partition, node_id, log in run_result.each_log():
        for record in log:
            if record.value in failed:
                return (
                    f"{short(record.value)!r} is at {record.offset} of {name_of(partition)} on node {node_id}, but was "
                    f"rejected at {failed[record.value].ended}"
                )
    for fetch in run_result.history.fetches:
        for seen in fetch.records:
            if seen.value in failed:
                return f"{fetch.client} read {short(seen.value)!r} at {seen.offset}, which was rejected"
    return None


def every_stored_record_was_sent(run_result: RunResult) -> str | None:
    senders = run_result.senders()
    for partition, node_id, log in run_result.each_log():
        for record in _data(log):
            send = senders.get(record.value or b"")
            if send is None or send.partition != partition:
                return f"{short(record.value)!r} is at {record.offset} of {name_of(partition)} on node {node_id}"
    for fetch in run_result.history.fetches:
        for seen in fetch.records:
            send = senders.get(seen.value)
            if send is None or send.partition != fetch.partition:
                return f"{fetch.client} read {short(seen.value)!r} at {seen.offset} of {name_of(fetch.partition)}"
    return None


def an_offset_is_acknowledged_for_one_record(run_result: RunResult) -> str | None:
    promised: dict[tuple[TopicPartition, int], bytes] = {}
    for send in run_result.acknowledged():
        if send.base_offset >= 0:
            for offset, value in enumerate(send.values, send.base_offset):
                other = promised.setdefault((send.partition, offset), value)
                if other != value:
                    return (
                        f"offset {offset} of {name_of(send.partition)} was acknowledged for {short(other)!r} and "
                        f"{short(value)!r}"
                    )
    return None


# --- replicas compared with each other ---


def a_log_has_no_gaps(run_result: RunResult) -> str | None:
    """Unless the log is compacted, the offsets are 0, 1, 2 and so on."""
    for partition, node_id, log in run_result.each_log():
        if partition in run_result.compacted:
            continue
        for expected, record in enumerate(log):
            if record.offset != expected:
                return f"found offset {record.offset} instead of {expected} in {name_of(partition)} on node {node_id}"
    return None


def leader_epochs_in_a_log_never_decrease(run_result: RunResult) -> str | None:
    for partition, node_id, log in run_result.each_log():
        epoch = -1
        for record in log:
            if record.leader_epoch < epoch:
                return (
                    f"offset {record.offset} of {name_of(partition)} on node {node_id} has epoch "
                    f"{record.leader_epoch}, the previous one {epoch}"
                )
            epoch = record.leader_epoch
    return None


def in_sync_replicas_are_identical(run_result: RunResult) -> str | None:
    """Including the leader epochs, producer ids and sequences. Each replica is compacted at another time."""
    for partition, replicas in run_result.logs.items():
        if partition in run_result.compacted:
            removed = run_result.may_be_removed(partition)
            replicas = {
                node_id: [record for record in log if not record.is_control and record.value not in removed]
                for node_id, log in replicas.items()
            }
        (first_node, first), *others = replicas.items()
        for node_id, log in others:
            for one, other in zip(first, log, strict=False):
                if _identity(one) != _identity(other):
                    return (
                        f"at {one.offset} of {name_of(partition)} node {first_node} has {short(one.value)!r} of epoch "
                        f"{one.leader_epoch}, node {node_id} has {short(other.value)!r} of epoch {other.leader_epoch}"
                    )
            if len(first) != len(log):
                return (
                    f"{name_of(partition)} has {len(first)} records on node {first_node} and {len(log)} on node "
                    f"{node_id}"
                )
    return None


def _identity(record: object) -> tuple[object, ...]:
    return tuple(getattr(record, name) for name in ("offset", "leader_epoch", "producer_id", "sequence", "value"))


# --- consumers ---


def consumers_read_identical_records(run_result: RunResult) -> str | None:
    """All consumers read the same record at an offset, and the logs contain it at the end."""
    known: dict[tuple[TopicPartition, int], tuple[bytes | None, int, str]] = {
        (partition, record.offset): (record.value, record.leader_epoch, f"node {node_id} at the end")
        for partition, node_id, log in run_result.each_log()
        for record in log
    }
    judged = set(run_result.logs)
    for fetch in run_result.history.fetches:
        for seen in fetch.records:
            now = (seen.value, seen.leader_epoch, f"{fetch.client} from node {fetch.node_id} at {fetch.ended}")
            if fetch.partition in judged and (fetch.partition, seen.offset) not in known:
                return (
                    f"{now[2]} read {short(seen.value)!r} at {seen.offset} of {name_of(fetch.partition)}: "
                    "no replica has it at the end"
                )
            before = known.setdefault((fetch.partition, seen.offset), now)
            if before[:2] != now[:2]:
                return (
                    f"offset {seen.offset} of {name_of(fetch.partition)} is {short(before[0])!r} of epoch {before[1]} "
                    f"to {before[2]} and {short(now[0])!r} of epoch {now[1]} to {now[2]}"
                )
    return None


def no_consumer_reads_above_the_high_watermark(run_result: RunResult) -> str | None:
    for fetch in run_result.history.fetches:
        for seen in fetch.records:
            if seen.offset >= fetch.high_watermark:
                return (
                    f"{fetch.client} read offset {seen.offset} of {name_of(fetch.partition)} from node {fetch.node_id} "
                    f"at {fetch.ended}; the high watermark was {fetch.high_watermark}"
                )
    return None


def a_consumer_reads_without_gaps(run_result: RunResult) -> str | None:
    """Only control records are left out. Consumers of committed records have a rule of their own."""
    control = {
        (partition, record.offset) for partition, _, log in run_result.each_log() for record in log if record.is_control
    }
    for (client, partition), fetches in run_result.fetches_by_reader().items():
        expected = 0
        for fetch in fetches:
            if fetch.only_committed:
                break
            for seen in fetch.records:
                while expected < seen.offset and (partition, expected) in control:
                    expected += 1
                if seen.offset != expected:
                    return (
                        f"{client} read offset {seen.offset} of {name_of(partition)} at {fetch.ended} after "
                        f"{expected - 1}"
                    )
                expected += 1
    return None


def consumed_records_are_never_truncated(run_result: RunResult) -> str | None:
    """A leader must not report that its log ends or diverges before the position of a consumer."""
    for loss in run_result.history.losses:
        return (
            f"{loss.client} had read {name_of(loss.partition)} to {loss.offset}, and node {loss.node_id} returned in "
            f"epoch {loss.leader_epoch} at {loss.at}: {loss.why}"
        )
    return None


def the_high_watermark_of_a_leader_never_decreases(run_result: RunResult) -> str | None:
    """For all clients together: a fetch that starts after another one ended returns the same or a higher value."""
    by_leader: dict[tuple[TopicPartition, int, int], list[tuple[int, int, int, str]]] = {}
    for fetch in run_result.history.fetches:
        if fetch.leader_epoch < 0:
            continue  # a follower may have answered
        answers = by_leader.setdefault((fetch.partition, fetch.leader_epoch, fetch.node_id), [])
        text = f"{fetch.high_watermark} to {fetch.client} at {fetch.ended}"
        answers.append((fetch.began.number, fetch.ended.number, fetch.high_watermark, text))
    for (partition, epoch, node_id), answers in by_leader.items():
        ended = sorted(answers, key=lambda answer: answer[1])
        highest, next_ended = (-1, ""), 0
        for began, _, high_watermark, text in sorted(answers):
            while ended[next_ended][1] < began:
                highest = max(highest, ended[next_ended][2:])
                next_ended += 1
            if high_watermark < highest[0]:
                return (
                    f"of {name_of(partition)} in epoch {epoch}, node {node_id} returned {highest[1]} and later {text}"
                )
    return None


INVARIANTS = (
    every_acknowledged_record_is_on_every_in_sync_replica,
    every_written_partition_has_in_sync_replicas,
    no_record_is_stored_twice,
    records_are_in_the_order_in_which_they_were_sent,
    a_batch_is_whole_or_absent,
    rejected_records_are_not_stored,
    every_stored_record_was_sent,
    an_offset_is_acknowledged_for_one_record,
    a_log_has_no_gaps,
    leader_epochs_in_a_log_never_decrease,
    in_sync_replicas_are_identical,
    consumers_read_identical_records,
    no_consumer_reads_above_the_high_watermark,
    a_consumer_reads_without_gaps,
    consumed_records_are_never_truncated,
    the_high_watermark_of_a_leader_never_decreases,
)
