"""What the streams of a run have sent, and which of their requests the verification has found."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from millstream.broker.tools.bench.batch_series import BatchSeries
from millstream.broker.tools.bench.spec import WorkerSpec


@dataclass(slots=True)
class Account:
    """The outcome of all requests of one stream. A sequence is the number of a request, from 0."""

    stream_id: int
    series: BatchSeries
    partitions: list[int]  # partitions of every request; empty for librdkafka
    sent: int  # number of requests
    failed: dict[int, list[int]]  # by request number: the error code of each partition
    unknown: Collection[int]  # numbers of the requests without a response
    producers: list[tuple[int, int]] = field(default_factory=list)  # (producer id, number of its first request)
    place: int = 0  # among the streams that share the series
    stream_count: int = 1

    def batch_number(self, sequence: int) -> int:
        return sequence * self.stream_count + self.place

    def outcomes(self, place: int) -> bytearray:
        """One byte for each request: 1 if it was acknowledged for the partition `partitions[place]`."""
        if len(self.unknown) == self.sent:
            return bytearray(self.sent)  # acks=0: no need to iterate over millions of requests
        acknowledged = bytearray(b"\1") * self.sent
        for sequence, codes in self.failed.items():
            if codes[place]:
                acknowledged[sequence] = 0
        for sequence in self.unknown:
            acknowledged[sequence] = 0
        return acknowledged


def read_accounts(results: Iterable[Mapping[str, Any]], spec: WorkerSpec) -> list[Account]:
    """The accounts in the results of all workers. `spec` is that of any producer.

    With acks=0 all outcomes are unknown, so no record can count as lost."""
    return [
        Account(
            stream_id=account["stream_id"],
            series=spec.series(account["connection_id"]),
            partitions=account["partitions"],
            sent=account["sent"],
            failed={int(sequence): codes for sequence, codes in account["failed"].items()},
            unknown=set(account["unknown"]) if spec.acks else range(account["sent"]),
            producers=[(producer_id, first) for producer_id, first in account.get("producers", [])],
            place=account.get("place", 0),
            stream_count=account.get("stream_count", 1),
        )
        for result in results
        for account in result["accounts"]
    ]


class Requests:
    """Acknowledged and stored requests of one stream in one partition (for librdkafka, in all partitions)."""

    __slots__ = ("account", "acknowledged", "seen")

    def __init__(self, account: Account, place: int) -> None:
        self.account = account
        self.acknowledged = account.outcomes(place)
        self.seen = bytearray(account.sent)

    def missing(self) -> bytes:
        """One byte for each request: 1 if it was acknowledged, but not found."""
        return (int.from_bytes(self.acknowledged) & ~int.from_bytes(self.seen)).to_bytes(len(self.seen))

    def name(self, sequence: int) -> str:
        return f"request {self.account.batch_number(sequence)} of connection {self.account.series.sender}"
