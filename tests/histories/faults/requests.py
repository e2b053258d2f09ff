"""Single requests are delayed, refused, lose their response, or arrive after their retry."""

from __future__ import annotations

import asyncio

from histories.history import Event
from histories.plan import Feature
from histories.proxy import Disturbance
from millstream.protocol import ApiKey, ErrorCode

# Retriable errors with which a broker may refuse a request, before it has any effect.
OF_COORDINATORS = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
REFUSALS = {
    ApiKey.PRODUCE: (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_ENOUGH_REPLICAS),
    ApiKey.LIST_OFFSETS: (ErrorCode.NOT_LEADER_OR_FOLLOWER,),
    ApiKey.INIT_PRODUCER_ID: (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,),
    ApiKey.ADD_PARTITIONS_TO_TXN: OF_COORDINATORS,
    ApiKey.ADD_OFFSETS_TO_TXN: OF_COORDINATORS,
    ApiKey.TXN_OFFSET_COMMIT: OF_COORDINATORS,
    ApiKey.END_TXN: OF_COORDINATORS,
    ApiKey.OFFSET_COMMIT: OF_COORDINATORS,
}
# KIP-890: from this version on, every transaction has its own epoch. Before it, no broker can tell that a late EndTxn
# belongs to an earlier transaction (KAFKA-17754).
END_TXN_WITH_EPOCHS = 5
PRODUCE_OF_KAFKAJS = 7
DISTURBED_SHARE = 0.01
DISTURBED_SHARE_OF_FIRST_BATCHES = 0.35


class Requests(Feature):
    share = 0.7

    async def work(self) -> None:
        proxy = self.run.cluster.proxy
        self._first_batches: set[object] = set()
        proxy.disturb = self._disturb
        await self.run.ending.wait()
        proxy.disturb = None
        while proxy.delayed:  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    def _disturb(self, key: int, version: int, first_batches: frozenset[object]) -> Disturbance | None:
        is_first_batch = bool(first_batches) and self._first_batches.isdisjoint(first_batches)
        self._first_batches |= first_batches
        if self.random.random() > (DISTURBED_SHARE_OF_FIRST_BATCHES if is_first_batch else DISTURBED_SHARE):
            return None
        choices = [Disturbance(self.random.uniform(0, 2)), Disturbance(disconnects=True)]
        # During the delay, the producer sends its next batches, which then overtake the refused one.
        errors = REFUSALS.get(key, ())
        if key == ApiKey.PRODUCE and version <= PRODUCE_OF_KAFKAJS:
            errors = (ErrorCode.NOT_LEADER_OR_FOLLOWER,)  # workloads/several_topics.py blames the broker for the other
        choices += [Disturbance(0.2, error, has_effect=False) for error in errors] * (5 if is_first_batch else 1)
        if key == ApiKey.PRODUCE:
            choices.append(Disturbance(0.2, ErrorCode.REQUEST_TIMED_OUT))
        if key == ApiKey.PRODUCE or (key == ApiKey.END_TXN and version >= END_TXN_WITH_EPOCHS):
            choices.append(Disturbance(self.random.uniform(0, 3), disconnects=True))
        chosen = self.random.choice(choices)
        self.run.begin(Event(what=f"{ApiKey(key).name} version {version}: {chosen}"))
        return chosen
