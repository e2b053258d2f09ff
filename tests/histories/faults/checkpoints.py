"""Checkpoints and trims of the journal happen all the time, so that kills and backups fall into them."""

from __future__ import annotations

from typing import ClassVar

from histories.cluster import Broker, Shape
from histories.plan import Feature


class Checkpoints(Feature):
    share = 0.6
    settings: ClassVar = {
        "journal.profile": "low",
        "log.index.interval.bytes": "0",
        "log.flush.offset.checkpoint.interval.ms": "1500",
    }

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return not broker.kafka_version
