"""A backup is made under load, and restored after the run. It has everything that was acknowledged before it began."""

from __future__ import annotations

import shutil

from histories import ending
from histories.checks import check
from histories.cluster import Broker, Shape
from histories.history import Anomaly, Outcome, Poll, Topic
from histories.plan import Feature
from histories.run import Stuck
from millstream.broker.client.offsets import committed_offsets, end_offsets


class Backups(Feature):
    """A backup may fail, for example while partitions move. Then the next one is tried."""

    share = 0.7
    _began: float | None = None

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return shape.nodes == 1 and not broker.kafka_version

    async def work(self) -> None:
        run, [node] = self.run, self.run.cluster.members
        while await run.goes_on_after(self.random.uniform(4, 15)):
            attempt = run.directory / "unfinished-backup"
            partitions = {name: topic.partitions for name, topic in run.topics.items()}
            with run.event("backup") as event:
                status, event.error = await run.cluster.command("backup", attempt, "--data", node.data_directory)
            if status == 0:
                shutil.rmtree(run.directory / "backup", ignore_errors=True)
                attempt.rename(run.directory / "backup")
                self._began, self._partitions = event.began, partitions
            shutil.rmtree(attempt, ignore_errors=True)

    async def follow_up(self) -> None:
        if self._began is None:
            return
        run, [node] = self.run, self.run.cluster.members
        node.directory /= "restored"
        node.directory.mkdir()
        status, output = await run.cluster.command("restore", run.directory / "backup", "--data", node.data_directory)
        if status:
            raise Stuck("restore fails", output)
        self._groups = {
            poll.group for poll in run.history.of(Poll) if poll.group and not poll.group.startswith("share")
        }
        original, run.history = run.history, run.history.as_of(self._began)
        try:
            node.begin()
            await self._read_restored()
            run.anomalies += [Anomaly(f"{kind} after a restore", detail) for kind, detail in check(run.history)]
        except Stuck as stuck:
            raise Stuck(f"{stuck.anomaly.kind} after a restore", stuck.anomaly.detail) from None
        finally:
            run.history = original

    async def _read_restored(self) -> None:
        run = self.run
        run.topics = {topic.name: topic for topic in run.history.of(Topic) if topic.outcome is Outcome.OK}
        for name, topic in run.topics.items():
            topic.partitions = self._partitions[name]
        await ending.wait_until_in_sync(run)
        await ending.wait_for_transactions(run)
        for detail in await run.cluster.administer(self._offsets_beyond_the_end):
            run.anomalies.append(Anomaly("offset beyond the end after a restore", detail))
        await ending.settle_and_read(run, self.random)

    def _offsets_beyond_the_end(self, client) -> list[str]:
        """Of the groups that commit what they have read."""
        committed = {group: committed_offsets(client, group) for group in self._groups}
        ends = end_offsets(client, {partition for offsets in committed.values() for partition in offsets})
        return [
            f"{group} has {offset} for {partition}, which ends at {ends[partition]}"
            for group, offsets in committed.items()
            for partition, offset in offsets.items()
            if offset > ends[partition]
        ]
