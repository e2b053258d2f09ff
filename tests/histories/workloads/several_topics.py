"""Requests have several topics. KafkaJS's also have one that is deleted and created again, and forgets its producers.

After an error of one partition, KafkaJS can lose or repeat records of the whole call, with any broker. So its calls are
judged only if they met no error that a fault explains. An error that the broker invents is no excuse.
"""

from __future__ import annotations

from random import Random

from histories.actors import fork, read, records_for, together, write
from histories.clients import ClientProgram
from histories.plan import Feature
from histories.session import Draft, opened
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.protocol import ErrorCode, KafkaError

TOPICS = ["left", "right"]
# Not in the history, because its records are deleted with it.
RECREATED = "recreated"
RECREATED_SHARE = 0.3
# KafkaJS's text for NOT_ENOUGH_REPLICAS. No fault explains it, because one replica is enough for these topics.
INVENTED = "Messages are rejected since there are fewer in-sync replicas than required"


class SeveralTopics(Feature):
    async def prepare(self) -> None:
        for name in TOPICS:
            await self.run.create_topic(name, self.random, configs={"min.insync.replicas": 1})

    async def work(self) -> None:
        run, random = self.run, self.random
        writers = [write(run, fork(random), client, TOPICS) for client in run.clients]
        callers = [self._call(fork(random), client) for client in run.producers if client.name == "kafkajs"]
        await together([*writers, *callers, read(run, fork(random), TOPICS)])

    async def _call(self, random: Random, client: ClientProgram) -> None:
        run, drafts = self.run, records_for(self.run, *TOPICS)
        await self._recreate()
        while run.is_active:
            async with opened(run, client, idempotent=True) as session:
                for _ in range(random.randint(1, 12)):
                    if run.is_active:
                        # Equal calls: a batch with reused sequences then passes for a duplicate, without an error.
                        calls = [drafts(random)] * random.randint(1, 6)
                        beside = Draft((RECREATED, 0), "key")
                        await session.send_concurrently(calls, beside, is_excuse=lambda error: error != INVENTED)
                        await (self._recreate() if random.random() < RECREATED_SHARE else run.pause(random))
            await run.pause(random)

    async def _recreate(self) -> None:
        with self.run.event(f"create {RECREATED} again"):
            await self.run.until_none("topic is not created", lambda: self.run.cluster.administer(_recreate))


def _recreate(client) -> None:
    try:
        delete_topic(client, RECREATED)
    except KafkaError as error:
        if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise
    create_topic(client, RECREATED, partitions=1, configs={"min.insync.replicas": "1"})
