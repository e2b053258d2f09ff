"""Clients of a queue with delayed jobs and dead letters."""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.records import Header
from simulation.clients.admin import admin_create_topic
from simulation.clients.consumer import Consumer, visible_records
from simulation.clients.producer import IdempotentProducer
from simulation.clients.share_member import ACCEPT, REJECT, ShareMember
from simulation.invariants.history import Moment
from simulation.machines.clock import BEGINNING_MS

QUEUE = "dlq.jobs"
DELAYS_S = (0.0, 0.0, 0.5, 3.0, 20.0)
REJECT_SHARE = 0.2


GROUP_SETTINGS = {
    **ShareMember.group_settings,
    "share.delivery.delay.enable": "true",
    "errors.deadletterqueue.topic.name": QUEUE,
    "errors.deadletterqueue.copy.record.enable": "true",
}


class JobProducer(IdempotentProducer):
    def new_values(self) -> tuple[bytes, ...]:
        values = super().new_values()
        for value in values:
            if delay_s := self.rng.choice(DELAYS_S):
                self.history.due_s[value] = self.history.now_s() + delay_s
        return values

    def headers_of(self, value: bytes) -> list[Header]:
        due_s = self.history.due_s.get(value)
        return [] if due_s is None else [("deliver-at", b"%d" % (BEGINNING_MS + due_s * 1000))]


class Worker(ShareMember):
    group_settings = GROUP_SETTINGS

    async def _finish(self) -> str | None:
        return await super()._finish() or ("dead letters are not back" if self.history.missing_returns() else None)

    def choose(self) -> int:
        if self.is_stopping:
            return ACCEPT
        return REJECT if self.rng.random() < REJECT_SHARE else super().choose()


class DeadLetterReader(Consumer):
    """Creates the dead letter queue. After `stop`, it continues until it has read all rejected jobs."""

    async def run(self) -> None:
        await self.retry(f"to create {QUEUE}", self._create)
        while not self.is_stopping or self.history.missing_dead_letters():
            await self.retry(f"to read {QUEUE}", self.fetch)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
            if self.is_stopping:
                await self.pause_before_retry()
        self.close()

    async def _create(self) -> str | None:
        configs = {"errors.deadletterqueue.group.enable": "true"}
        error = await admin_create_topic(self.any_address(), QUEUE, 1, 3, configs)
        return None if error in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS) else error.name

    def _learn(self, answer: PartitionData, node_id: int, epoch: int, began: Moment) -> str | None:
        if answer.error_code:
            self.forget_leader(self.partition)
            return ErrorCode(answer.error_code).name
        records, self.position = visible_records(bytes(answer.records or b""), self.position)
        self.history.dead_letters.update(each.value for each in records)
        return None
