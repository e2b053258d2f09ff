"""A turn: one run of a scenario on one side, and the figures that it returns."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from laboratory.servers import UnderTest
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.verify import Verification

# Values by metric, such as "records_per_s".
Figures = dict[str, float]
# Runs a connected load for some seconds, and waits for its last responses. Returns the number of its operations.
RunLoad = Callable[[float], int]

# The load runs for this time before it is measured.
LEAD_IN_S = 1.0


@dataclass(frozen=True, slots=True)
class Turn:
    """`topic` does not exist yet, and is deleted afterwards. `directory` is for the files of clients."""

    server: UnderTest
    topic: str
    topic_configs: dict[str, str]
    duration_s: float
    directory: Path

    def options(self, **fields: Any) -> BenchOptions:
        usual = {"warmup_s": LEAD_IN_S, "duration_s": self.duration_s, "topic_configs": self.topic_configs}
        return BenchOptions(topic=self.topic, **{**self.server.load_options, **usual, **fields})


def require_all_records(verification: Verification | None) -> None:
    """Raises BenchError unless every acknowledged record was read back, once and in order."""
    assert verification is not None, "the options must enable verification"
    if not verification.is_clean or verification.removed_by_retention or verification.removed_by_compaction:
        raise BenchError(f"the records that were read back are not the acknowledged ones: {verification}")
