"""The end of a run: the cluster settles, and then a consumer and the files of every replica show what it has."""

from __future__ import annotations

import re
import signal
from random import Random

from histories.actors import together
from histories.history import Anomaly, FinalLog, Record
from histories.run import Run
from histories.segment_files import Replica, read_replica
from histories.session import Draft, opened, position
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.reassignments import running_moves
from millstream.broker.client.transactions import list_transactions, open_transactions
from millstream.protocol import TopicPartition

Replicas = dict[TopicPartition, list[int]]
OPEN_STATES = {"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"}
TRACEBACK = re.compile(r"^Traceback .*?^\S.*?$", re.MULTILINE | re.DOTALL)


async def settle_and_read(run: Run, random: Random) -> None:
    """Records the final logs, and leaves the nodes stopped. Raises Stuck."""
    await wait_for_transactions(run)
    await wait_for_compaction(run, await wait_until_in_sync(run))
    await read_all(run, random)
    await stop_and_read_replicas(run)


async def wait_until_in_sync(run: Run) -> Replicas:
    """Returns the replicas of all partitions, also of internal topics."""
    replicas: Replicas = {}

    def behind(client) -> object:
        metadata = client.metadata(None)
        if (running := {broker.node_id for broker in metadata.brokers}) != run.cluster.broker_ids():
            return f"the brokers are {sorted(running)}"
        partitions = {
            (topic.name, each.partition_index): each for topic in metadata.topics for each in topic.partitions
        }
        replicas.update({name: list(each.replica_nodes) for name, each in partitions.items()})
        lagging = [
            f"{name} has the leader {each.leader_id}, and {each.isr_nodes} of {each.replica_nodes} in sync"
            for name, each in partitions.items()
            if each.leader_id < 0 or set(each.isr_nodes) != set(each.replica_nodes)
        ]
        return lagging or set(run.partitions()) - set(partitions) or running_moves(client)

    await run.until_none("replica out of sync", lambda: run.cluster.administer(behind))
    return replicas


async def wait_for_transactions(run: Run) -> None:
    """Until neither a coordinator nor a partition has an open one."""

    def still_open(client) -> object:
        everywhere = [(topic.name, each.partition_index) for topic in client.topics(None) for each in topic.partitions]
        listed = [each for each in list_transactions(client) if each.state in OPEN_STATES]
        return listed or open_transactions(client, everywhere)

    await run.until_none("open transaction", lambda: run.cluster.administer(still_open))


async def append_to(run: Run, partitions: list[TopicPartition]) -> dict[TopicPartition, int]:
    """Appends a record to each partition. Returns their offsets."""
    offsets: dict[TopicPartition, int] = {}

    async def missing() -> object:
        async with opened(run, run.clients[0], idempotent=True) as session:
            sends = await session.send([Draft(partition, "end") for partition in partitions])
            offsets.update({send.partition: send.offset for send in sends if send.offset is not None})
        return set(partitions) - set(offsets)

    await run.until_none("no writes", missing)
    return offsets


async def wait_for_compaction(run: Run, replicas: Replicas) -> None:
    """Until no replica has tombstones or aborted records. Only then it shows whether a deleted key comes back."""
    compacted = [partition for partition in run.partitions() if run.topics[partition[0]].is_compacted]

    async def unfinished() -> object:
        found = {
            (partition, broker_id): [each.offset for each in stored.committed if each.value is None] + stored.aborted
            for partition in compacted
            for broker_id, stored in _stored(run, replicas, partition).items()
        }
        if left := {replica: records[0] for replica, records in found.items() if records}:
            await append_to(run, sorted({partition for partition, _ in left}))  # closes their segments
        return left

    await run.until_none("compaction stalls", unfinished)


async def read_all(run: Run, random: Random) -> None:
    """A new consumer reads every partition up to a last record."""
    ends = await append_to(run, run.partitions())
    records: dict[TopicPartition, list[Record]] = {partition: [] for partition in ends}
    settings = {"assign": list(map(position, ends)), "read_committed": True, "fetch_bytes": run.fetch_bytes}
    starts: dict[TopicPartition, int] = {}

    async def unread() -> object:
        while polled := await session.poll():
            for record in polled:
                records[record.partition].append(record)
        starts.update(await run.cluster.administer(lambda client: first_offsets(client, ends)))
        reached = {each: max([starts[each] - 1] + [record.offset for record in records[each][-1:]]) for each in ends}
        return {each: f"read up to {reached[each]} of {end}" for each, end in ends.items() if reached[each] < end}

    async with opened(run, random.choice(run.clients), **settings) as session:
        await run.until_none("unseen", unread)
    for partition, read in records.items():
        with run.recording(FinalLog(process=session.name, partition=partition, start=starts[partition], records=read)):
            pass


async def stop_and_read_replicas(run: Run) -> None:
    replicas = await wait_until_in_sync(run)
    # Each replica that is in sync now has all earlier records when these are acknowledged.
    await append_to(run, run.partitions())
    await run.until_none("replica out of sync", lambda: _lagging_files(run, replicas))
    starts = await run.cluster.administer(lambda client: first_offsets(client, run.partitions()))
    await together(node.end(signal.SIGTERM) for node in run.cluster.members)
    for partition in run.partitions():
        for broker_id, stored in _stored(run, replicas, partition).items():
            start = max(starts[partition], stored.start)
            records = [record for record in stored.committed if record.offset >= start]
            with run.recording(
                FinalLog(process=f"broker {broker_id}", partition=partition, start=start, records=records)
            ):
                pass
            run.anomalies += [Anomaly("damaged replica", place) for place in stored.damage]
            if undecided := [record.id for record in stored.undecided if record.offset >= start]:
                run.anomalies.append(Anomaly("open transaction", f"{partition} of broker {broker_id}: {undecided}"))


async def _lagging_files(run: Run, replicas: Replicas) -> object:
    """A replica may have left the in-sync set again, if the computer is busy."""
    ends = await run.cluster.administer(lambda client: end_offsets(client, run.partitions()))
    return [
        f"{partition} of broker {broker_id} ends at {stored.end}, not {end}"
        for partition, end in ends.items()
        for broker_id, stored in _stored(run, replicas, partition).items()
        if stored.end != end
    ]


def _stored(run: Run, replicas: Replicas, partition: TopicPartition) -> dict[int, Replica]:
    return {each: read_replica(run.cluster.directory_of(each, partition), partition) for each in replicas[partition]}


def tracebacks(run: Run) -> list[Anomaly]:
    logs = {node.node_id: node.log_path.read_text(errors="replace") for node in run.cluster.members}
    return [
        Anomaly("traceback", f"node {node_id}: {found.splitlines()[-1]}")
        for node_id, text in logs.items()
        for found in TRACEBACK.findall(text)
    ]
