"""The anomalies of a history. Each check is a function of the model; README.md has a table of them."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator

from histories.history import Anomaly, FinalLog, History, OffsetCommit, OffsetRead, Outcome, Poll, Send
from histories.log_model import LogModel, reads_committed

Anomalies = Iterator[Anomaly]


def check(history: History) -> list[Anomaly]:
    model = LogModel(history)
    checks = (offsets, origins, order_of_sends, order_of_polls, final_logs, group_offsets)
    return list(dict.fromkeys(anomaly for each in checks for anomaly in each(model)))


def offsets(model: LogModel) -> Anomalies:
    for (partition, offset), ids in model.ids_at.items():
        if len(ids) > 1:
            yield Anomaly("inconsistent offsets", f"{partition} has {sorted(ids)} at {offset}")
    for send in model.sends.values():
        if send.is_idempotent and len(model.offsets_of[send.id]) > 1:
            yield Anomaly("duplicate", f"{send.partition} has {send.id} at {sorted(model.offsets_of[send.id])}")


def origins(model: LogModel) -> Anomalies:
    """Every record that was read was sent, is unchanged, and was committed if the reader asked for that.

    A cycle of transactions that read each other's records needs a read before a commit, so it is found here, too."""
    for read in model.reads:
        for record in read.records:
            where = f"{read.process} read {record.id!r} at {record.offset} of {record.partition}"
            send = model.sends.get(record.id)
            if send is None:
                yield Anomaly("no writer", where)
            elif (send.partition, send.key, send.value) != (record.partition, record.key, record.value):
                yield Anomaly("changed record", where)
            elif send.outcome is Outcome.FAILED or (reads_committed(read) and model.is_failed(send)):
                yield Anomaly("aborted read", where)
            elif reads_committed(read) and send.transaction and read.ended < send.transaction.committing:
                yield Anomaly("read before commit", where)


def order_of_sends(model: LogModel) -> Anomalies:
    last: dict[object, Send] = {}
    for send in model.sends.values():
        if send.is_idempotent and send.offset is not None:
            former = last.get((send.process, send.partition))
            if former is not None and former.offset >= send.offset:
                detail = f"{send.partition} has {former.id} at {former.offset}, but {send.id} at {send.offset}"
                yield Anomaly("nonmonotonic send", detail)
            last[send.process, send.partition] = send


def order_of_polls(model: LogModel) -> Anomalies:
    """Members of groups are not checked: a rebalance moves their positions."""
    positions: dict[object, int] = defaultdict(int)
    for poll in model.history.of(Poll):
        for record in poll.records if poll.group is None else ():
            position = positions[poll.process, record.partition]
            positions[poll.process, record.partition] = record.offset + 1
            where = f"{poll.process} went from {position} to {record.offset} in {record.partition}"
            if record.offset < position:
                yield Anomaly("nonmonotonic poll", where)
            elif skipped := _between(model, record.partition, position, record.offset):
                is_compacted = model.topics[record.partition[0]].is_compacted
                if not is_compacted and skipped[-1][0] >= model.start_max(record.partition, poll.ended):
                    yield Anomaly("poll skip", f"{where}, without {skipped[-1][1].id}")


def _between(model: LogModel, partition, first: int, end: int) -> list[tuple[int, Send]]:
    placed = model.committed[partition]
    low, high = (bisect_left(placed, offset, key=lambda each: each[0]) for offset in (first, end))
    return placed[low:high]


def final_logs(model: LogModel) -> Anomalies:
    for log in model.final_logs:
        yield from _start(model, log)
        if model.topics[log.partition[0]].is_compacted:
            yield from _state(model, log)
        else:
            yield from _completeness(model, log)


def _start(model: LogModel, log: FinalLog) -> Anomalies:
    where = f"{log.partition} of {log.process} begins at {log.start}"
    if _between(model, log.partition, model.start_max(log.partition, log.ended), log.start):
        yield Anomaly("deleted too much", where)
    for deletion in model.deletions[log.partition]:
        if deletion.outcome is Outcome.OK and deletion.offset > log.start:
            yield Anomaly("revived records", f"{where}, but was deleted up to {deletion.offset}")


def _committed_before(model: LogModel, log: FinalLog) -> list[tuple[int, Send]]:
    return [(offset, send) for offset, send in model.committed[log.partition] if send.began < log.began]


def _completeness(model: LogModel, log: FinalLog) -> Anomalies:
    present = {(record.offset, record.id) for record in log.records}
    lost = [
        (offset, send)
        for offset, send in _committed_before(model, log)
        if offset >= log.start and (offset, send.id) not in present
    ]
    if log.start == 0:
        # Clients may report success without an offset.
        unplaced = [send for send in model.sends_to[log.partition] if not model.offsets_of[send.id]]
        lost += [(None, send) for send in unplaced if send.began < log.began and model.is_committed(send)]
    for offset, send in lost:
        yield Anomaly("lost write", f"{log.partition} of {log.process} lacks {send.id} (offset {offset})")


def _state(model: LogModel, log: FinalLog) -> Anomalies:
    """Each key of a compacted partition has its latest committed value, or none after a tombstone."""
    latest = {send.key: (offset, send) for offset, send in _committed_before(model, log)}
    found = {record.key: record for record in log.records}
    for key, (offset, send) in latest.items():
        record = found.get(key)
        where = f"key {key} in {log.partition} of {log.process}"
        if record is not None and record.value is not None:
            if record.offset < offset and send.value is None:
                yield Anomaly("revived key", f"{where} has {record.id} at {record.offset}, deleted at {offset}")
            elif record.offset < offset:
                yield Anomaly("lost write", f"{where} has {record.id} at {record.offset}, not {send.id} at {offset}")
        elif send.value is not None and offset >= log.start and not _may_be_deleted(model, send, offset):
            yield Anomaly("lost write", f"{where} lacks {send.id} (offset {offset})")


def _may_be_deleted(model: LogModel, latest: Send, offset: int) -> bool:
    """Whether a later tombstone may have been committed and removed, without anybody reading it."""
    return any(
        send.key == latest.key
        and send.value is None
        and not model.is_failed(send)
        and max(model.offsets_of[send.id], default=offset + 1) > offset
        for send in model.sends_to[latest.partition]
    )


def group_offsets(model: LogModel) -> Anomalies:
    """The workloads that record commits only ever raise an offset."""
    commits = defaultdict(list)
    for commit in model.history.of(OffsetCommit):
        commits[commit.group, commit.partition].append(commit)
    for read in model.history.of(OffsetRead):
        if read.outcome is not Outcome.OK:
            continue
        own = commits[read.group, read.partition]
        least = max((each.offset for each in own if each.outcome is Outcome.OK and each.ended < read.began), default=-1)
        where = f"{read.group} has {read.offset} for {read.partition}"
        if read.offset < least:
            yield Anomaly("lost offset", f"{where}, but committed {least}")
        elif read.offset != -1 and not any(each.offset == read.offset and each.began < read.ended for each in own):
            yield Anomaly("offset without commit", where)


def unconsumed(model: LogModel, group: str, topic: str) -> list[Send]:
    """The acknowledged and committed sends that no member of the group has read, unless they may be deleted."""
    read = {record.id for poll in model.history.of(Poll) if poll.group == group for record in poll.records}
    missing = []
    for partition in [each for each in model.committed if each[0] == topic]:
        start = model.start_max(partition, float("inf"))
        for offset, send in model.committed[partition]:
            if offset >= start and send.id not in read and (send.transaction or send).outcome is Outcome.OK:
                missing.append(send)
    return missing


def copies(model: LogModel, originals: list[Send], target: str) -> Anomalies:
    """Transactions copy each committed original to the topic `target` once. The key of a copy is the original's id."""
    sends = model.sends.values()
    copied = Counter(send.key for send in sends if send.partition[0] == target and model.is_committed(send))
    for send in originals:
        if copied[send.id] > 1:
            yield Anomaly("consumed twice", f"{send.id} of {send.partition} has {copied[send.id]} committed copies")
        elif not copied[send.id] and (send.transaction or send).outcome is Outcome.OK:
            yield Anomaly("not consumed", f"{send.id} of {send.partition} has no committed copy")
