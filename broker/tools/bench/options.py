"""Options of a benchmark, and their validation."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from millstream.broker.text.amounts import duration_ms
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.payload import (
    IDENTITY_BYTES,
    IDENTITY_HEADER,
    KEY_PATTERNS,
    PAYLOAD_PATTERNS,
    Payload,
)
from millstream.protocol.messages.produce import ACKS_ALL
from millstream.protocol.records import Compression

# Kafka's default of socket.request.max.bytes.
REQUEST_BYTES_MAX = 100 << 20

MODES = ("produce", "consume", "round-trip", "metadata", "soak")
CLIENTS = ("raw", "librdkafka")
METADATA_STEPS = ("create", "auto-create", "delete", "create-delete")
COMPRESSIONS = tuple(codec.name.lower() for codec in Compression)


def parse_duration(text: str) -> float:
    """Parse `500ms`, `60s`, `5m`, `2h` or a number of seconds. Returns seconds."""
    total_ms = duration_ms(text.strip() + ("s" if text.strip()[-1:].isdigit() else ""))
    if total_ms is None:
        raise BenchError(f"invalid duration {text!r}: use for example 500ms, 60s, 5m or 2h")
    return total_ms / 1000


def parse_acks(text: str) -> int:
    known = {"0": 0, "1": 1, "-1": ACKS_ALL, "all": ACKS_ALL}
    if text not in known:
        raise BenchError(f"invalid --acks {text}: use 0, 1 or all")
    return known[text]


# Options that only one client supports, each with the reason or the alternative for the other client.
LIBRDKAFKA_ONLY = {
    "linger_ms": "the raw client sends each request immediately, with --records-per-request records",
    "batch_size": "use --records-per-request",
    "message_timeout_ms": "use --request-timeout-ms; the raw client does not retry",
    "consumer_group": "raw consumers do not join a group",
    "disable_auto_commit": "raw consumers do not commit offsets",
}
RAW_ONLY = {
    "records_per_request": "use --batch-size and --linger-ms",
    "partitions_per_request": "librdkafka chooses the partitions of a request",
    "read_committed": "librdkafka consumers always read committed records only",
    "fan_out": "all librdkafka consumers are in one group, which reads each partition once",
}
# Maps an option to the values of --mode with which it has no effect.
UNUSED_IN_MODES = {
    "concurrency": ("consume",),  # use --consumers
    "acks": ("consume",),
    "compression": ("consume", "metadata"),
    "key_pattern": ("consume",),
    "payload_pattern": ("consume",),
    "payload_file": ("consume",),
    "headers": ("consume",),
    "rate_limit": ("consume", "metadata"),
    "in_flight": ("consume", "metadata"),
    "records_per_request": ("consume", "metadata"),
    "partitions_per_request": ("consume", "metadata"),
    "processes": ("metadata",),
    "idempotent": ("consume", "metadata"),
    "consumers": ("produce", "metadata"),
    "fan_out": ("produce", "metadata"),
    "fetch_bytes_max": ("produce", "metadata"),
    "read_committed": ("produce", "metadata"),
    "create_topic": ("consume", "metadata"),
    "delete_topic_after": ("consume", "metadata"),
    "metadata_step": ("produce", "consume", "round-trip", "soak"),
}

_AT_LEAST_ONE = (
    "concurrency", "in_flight", "partitions", "partitions_per_request", "records_per_request", "processes",
    "consumers", "request_timeout_ms", "message_timeout_ms", "fetch_bytes_max",
)  # fmt: skip
_AT_LEAST_ZERO = ("message_count", "rate_limit", "linger_ms", "batch_size")


@dataclass(frozen=True, kw_only=True)
class BenchOptions:
    """The options of one benchmark run. Durations are in seconds, unless the name ends with `_ms`."""

    bootstrap_servers: str = "127.0.0.1:9092"
    command_config: str = ""
    topic: str = "millstream-bench"
    mode: str = "produce"
    client: str = "raw"
    concurrency: int = 64
    in_flight: int = 1
    partitions_per_request: int = 1
    records_per_request: int = 1
    processes: int = 1
    message_size: int = 1024
    message_count: int = 0
    duration_s: float = 60.0
    warmup_s: float = 5.0
    rate_limit: float = 0.0
    compression: str = "none"
    partitions: int = 1
    replication_factor: int = 1
    topic_configs: dict[str, str] = field(default_factory=dict)
    acks: int = 1
    idempotent: bool = False
    linger_ms: int = 0
    batch_size: int = 16384
    request_timeout_ms: int = 30_000
    message_timeout_ms: int = 60_000
    key_pattern: str = "random"
    payload_pattern: str = "random"
    payload_file: str = ""
    as_written: bool = False
    headers: tuple[str, ...] = ()  # NAME=VALUE
    consumer_group: str = "millstream-bench-consumer"
    disable_auto_commit: bool = False
    consumers: int = 1
    fan_out: bool = False
    read_committed: bool = False
    fetch_bytes_max: int = 1 << 20
    metadata_step: str = "create-delete"
    create_topic: bool = False
    delete_topic_after: bool = False
    verify: bool = True

    def __post_init__(self) -> None:
        _one_of("mode", self.mode, MODES)
        _one_of("client", self.client, CLIENTS)
        _one_of("compression", self.compression, COMPRESSIONS)
        _one_of("key-pattern", self.key_pattern, KEY_PATTERNS)
        _one_of("payload-pattern", self.payload_pattern, PAYLOAD_PATTERNS)
        _one_of("metadata-step", self.metadata_step, METADATA_STEPS)
        for names, least in ((_AT_LEAST_ONE, 1), (_AT_LEAST_ZERO, 0)):
            for name in names:
                if not getattr(self, name) >= least:  # written so that NaN is rejected, too
                    raise BenchError(f"{_option(name)} must be at least {least}")
        self._reject_unused_options()
        self._check_payload()
        if self.idempotent and self.client == "librdkafka" and self.acks != ACKS_ALL:
            raise BenchError("--idempotent needs --acks all with --client librdkafka")
        if self.client == "raw" and self.mode in ("round-trip", "soak") and self.uses_producer_ids:
            raise BenchError(
                f"--mode {self.mode} does not support --compression and --idempotent with the raw client: "
                "add --client librdkafka, or remove these options"
            )
        if self.partitions_per_request > self.partitions:
            raise BenchError("--partitions-per-request must not be greater than --partitions")
        if self.duration_s <= 0:
            raise BenchError("--duration must be greater than 0")
        if not math.isfinite(self.rate_limit):
            raise BenchError("--rate-limit must be a number of records per second, or 0 for no limit")
        request_bytes = self.payload.mean_size * (self.records_per_frame if self.client == "raw" else 1)
        if request_bytes > REQUEST_BYTES_MAX:
            raise BenchError(
                f"each request would have {request_bytes:,} bytes, but brokers accept at most {REQUEST_BYTES_MAX:,} "
                "(socket.request.max.bytes): reduce --message-size or --records-per-request"
            )

    def _reject_unused_options(self) -> None:
        """Options without effect are an error, so that nobody draws a wrong conclusion from the result."""
        if self.client == "librdkafka" and self.mode == "metadata":
            raise BenchError("--mode metadata does not support --client librdkafka")
        for name, modes in UNUSED_IN_MODES.items():
            if self.mode in modes and self._was_changed(name):
                raise BenchError(f"{_option(name)} has no effect with --mode {self.mode}: remove it")
        unsupported, other = (LIBRDKAFKA_ONLY, "librdkafka") if self.client == "raw" else (RAW_ONLY, "raw")
        for name, hint in unsupported.items():
            if self._was_changed(name):
                raise BenchError(f"{_option(name)} needs --client {other}: {hint}")

    def _check_payload(self) -> None:
        if self.message_size < IDENTITY_BYTES:
            raise BenchError(f"--message-size must be at least {IDENTITY_BYTES}: each record contains an identifier")
        if self.payload_file and self._was_changed("payload_pattern"):
            raise BenchError("--payload-pattern has no effect with --payload-file: remove one of them")
        if self.payload.varies and self._was_changed("message_size"):
            raise BenchError("--message-size has no effect with events or --payload-file: remove it")
        for header in self.headers:
            name, separator, _ = header.partition("=")
            if not separator or name == IDENTITY_HEADER:
                raise BenchError(f"--header {header}: use the form NAME=VALUE, with any name but {IDENTITY_HEADER}")

    def _was_changed(self, name: str) -> bool:
        return bool(getattr(self, name) != self.__dataclass_fields__[name].default)

    @property
    def payload(self) -> Payload:
        return Payload(
            self.message_size, self.payload_pattern, self.key_pattern, self.payload_file, self.headers, self.as_written
        )

    @property
    def codec(self) -> Compression:
        return Compression[self.compression.upper()]

    @property
    def uses_producer_ids(self) -> bool:
        """Whether a batch is identified by its producer id and sequence.

        This is necessary with compression, because the identity in a compressed record cannot be changed before each
        send.
        """
        return self.idempotent or self.codec is not Compression.NONE

    @property
    def records_per_frame(self) -> int:
        return self.records_per_request * self.partitions_per_request


def _option(name: str) -> str:
    return "--header" if name == "headers" else f"--{name.replace('_', '-')}"


def _one_of(option: str, value: str, allowed: tuple[str, ...]) -> None:
    if value not in allowed:
        raise BenchError(f"invalid --{option} {value}: use one of {', '.join(allowed)}")
