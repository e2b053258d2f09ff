"""DeleteRecords at any offset: inside batches, inside open transactions, and at the end."""

from __future__ import annotations

import contextlib

from histories.history import Deletion
from histories.plan import Feature
from histories.run import ADMIN_ERRORS
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.records import delete_records
from millstream.protocol import TopicPartition

DISTANCES_FROM_THE_END = (0, 1, 2, 3, 5, 10, 30)


class Deletions(Feature):
    async def work(self) -> None:
        run = self.run
        # A loss in a deleted part stays hidden, so the first partition of each topic is kept.
        while await run.goes_on_after(self.random.uniform(0.5, 3)):
            partitions = [
                (topic, index)
                for topic, index in run.partitions()
                if index and topic not in run.complete_topics and not run.topics[topic].is_compacted
            ]
            with contextlib.suppress(*ADMIN_ERRORS):
                await self._delete(self.random.choice(partitions))

    async def _delete(self, partition: TopicPartition) -> None:
        ends = await self.run.cluster.administer(lambda client: end_offsets(client, [partition]))
        offset = max(0, ends[partition] - self.random.choice(DISTANCES_FROM_THE_END))
        with self.run.recording(Deletion(partition=partition, offset=offset)):
            _, refused = await self.run.cluster.administer(lambda client: delete_records(client, {partition: offset}))
            if refused:
                raise refused[0]
