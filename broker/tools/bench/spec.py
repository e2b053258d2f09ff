"""Messages from the benchmark to a worker process: JSON objects, one per line, on its stdin.

The first is a WorkerSpec. When all workers are ready, {"start_ns": …} follows. messages.py has the other direction.
"""

from __future__ import annotations

import dataclasses
import json
from dataclasses import dataclass, field
from typing import Any

from millstream.broker.tools.bench.batch_series import BatchSeries
from millstream.broker.tools.bench.payload import Payload


@dataclass(kw_only=True)
class StreamPlan:
    """A series of produce requests for the same partitions."""

    stream_id: int
    partitions: list[int]
    producer_id: int = -1
    producer_epoch: int = -1


@dataclass(kw_only=True)
class ConnectionPlan:
    """One connection of a worker: its broker and partitions."""

    connection_id: int
    host: str
    port: int
    streams: list[StreamPlan] = field(default_factory=list)  # raw producers only
    partitions: list[int] = field(default_factory=list)  # consumers only
    start_offsets: dict[int, int] = field(default_factory=dict)  # consumers only
    record_limit: int = 0  # consumers only; 0: no limit


@dataclass(kw_only=True)
class WorkerSpec:
    kind: str  # produce, consume, librdkafka-produce or librdkafka-consume
    bootstrap_servers: str
    topic: str
    plans: list[ConnectionPlan]
    in_flight: int
    warmup_s: float
    duration_s: float
    rate_per_s: float  # requests per second of this worker; 0: no rate limit
    request_limit: int  # 0: no limit; for librdkafka-consume, the number of records
    acks: int
    request_timeout_ms: int
    payload: Payload
    senders: int  # of all workers: connections, or producers of librdkafka
    records_per_request: int
    compression: str
    fetch_bytes_max: int = 8 << 20
    fetch_wait_max_ms: int = 500
    read_committed: bool = False
    timestamps: bool = False  # consumers only: measure the latency from the send time in the records
    is_compacted: bool = False  # consumers only: offsets may have no record
    command_config: str = ""  # file with the settings for TLS and the login
    client_settings: dict[str, Any] = field(default_factory=dict)  # for librdkafka

    def series(self, connection_id: int) -> BatchSeries:
        """The batches of a sender. librdkafka gets single records, and compresses them by itself."""
        return BatchSeries(
            self.payload,
            connection_id=connection_id,
            senders=self.senders,
            record_count=self.records_per_request,
            is_compressed=self.kind == "produce" and self.compression != "none",
        )

    def to_json(self) -> str:
        return json.dumps(dataclasses.asdict(self))

    @classmethod
    def from_json(cls, text: str) -> WorkerSpec:
        fields: dict[str, Any] = json.loads(text)
        for plan in fields["plans"]:
            plan["streams"] = [StreamPlan(**stream) for stream in plan["streams"]]
            plan["start_offsets"] = {int(key): value for key, value in plan["start_offsets"].items()}
        fields["plans"] = [ConnectionPlan(**plan) for plan in fields["plans"]]
        fields["payload"] = Payload(**{**fields["payload"], "headers": tuple(fields["payload"]["headers"])})
        return cls(**fields)
