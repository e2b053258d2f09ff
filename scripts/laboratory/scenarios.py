"""All scenarios of the benchmark suite."""

from __future__ import annotations

from typing import Any

from laboratory.scenario import Bar, Scenario

GIBIBYTE = 1 << 30

# In addition, warm_up.py runs a produce load until its rate no longer increases.
_WARM = {"warmup_s": 2.0, "duration_s": 10.0}
_QUICK = {"warmup_s": 1.0, "duration_s": 3.0}
# A UUID as the key, about 100 to 600 bytes of JSON, and two headers. Only scenarios about a size send other records.
_EVENTS = {"payload_pattern": "events"}
_DURABLE = Bar("commit", "kafka-durable", 8.0, 15.0)


def _produce(name: str, title: str, options: dict[str, Any], *bars: Bar, number: int = 1, **more: Any) -> Scenario:
    return Scenario(
        name=name,
        number=number,
        title=title,
        options={**({} if "message_size" in options else _EVENTS), **_WARM, **options},
        quick=_QUICK,
        bars=bars,
        **{"importance": 1, "metric": "records_per_s", **more},
    )


def _single() -> list[Scenario]:
    as_shipped, sixteen = Bar("commit", "kafka", 0.7, 1.1), Bar("commit", "kafka", 1.0, 1.7)
    one = {"concurrency": 128, "message_size": 256}
    many = {"concurrency": 128, "partitions": 16, "partitions_per_request": 16}
    title = "128 connections, one 256 B record, acks={}"
    wide = "128 connections, 16 partitions per request with one event each, acks={}"
    return [
        _produce("single-acks1", title.format(1), {**one, "acks": 1}, _DURABLE, as_shipped, shares="single"),
        _produce("single-acksall", title.format("all"), {**one, "acks": -1}, _DURABLE, as_shipped, shares="single"),
        _produce(
            "events-single",
            "128 connections, one event, acks=1",
            {"concurrency": 128, "acks": 1},
            Bar("commit", "kafka", 0.8, 1.2),
            Bar("os", "kafka", 0.8, 1.2),
            shares="single",
        ),
        _produce("wide-acks1", wide.format(1), {**many, "acks": 1}, _DURABLE, sixteen, shares="wide"),
        _produce("wide-acksall", wide.format("all"), {**many, "acks": -1}, _DURABLE, sixteen, shares="wide"),
        _produce(
            "one-connection",
            "one connection, one event, one in flight",
            {"concurrency": 1, "acks": 1},
            Bar("commit", "kafka-durable", 1.0, 1.0),
            Bar("os", "kafka", 1.0, 1.0),
            number=3,
            shares="single",
        ),
    ]


def _cluster() -> list[Scenario]:
    title = "three nodes, RF 3: 128 connections, one event, acks={}"
    wide = "three nodes, RF 3: 128 connections, 16 partitions per request with one event each, acks={}"
    options = {"concurrency": 128, "replication_factor": 3}
    # All partitions of a request must have the same leader, so each of the three nodes must lead at least 16.
    many = {**options, "partitions": 60, "partitions_per_request": 16}
    as_shipped, durable = Bar("commit", "kafka", 0.5, 0.9), Bar("commit", "kafka-durable", 5.0, 10.0)
    return [
        _produce(
            "cluster-acks1",
            title.format(1),
            {**options, "acks": 1},
            Bar("commit", "kafka", 0.8, 1.3),
            number=2,
            nodes=3,
            shares="cluster",
            sides=("commit", "kafka"),
        ),
        _produce(
            "cluster-acksall",
            title.format("all"),
            {**options, "acks": -1},
            as_shipped,
            durable,
            number=2,
            nodes=3,
            shares="cluster",
            sides=("commit", "kafka", "kafka-durable"),
        ),
        *(
            _produce(
                f"cluster-wide-acks{name}",
                wide.format(name),
                {**many, "acks": acks},
                number=2,
                nodes=3,
                shares="cluster",
                sides=("commit", "kafka"),
                importance=3,
            )
            for name, acks in (("1", 1), ("all", -1))
        ),
    ]


def _bulk() -> list[Scenario]:
    bar = Bar("os", "kafka", 0.7, 1.0)
    fifty: dict[str, Any] = {
        "concurrency": 50,
        "partitions": 50,
        "records_per_request": 100,
        "acks": -1,
    }
    fifty |= {**_EVENTS, "message_count": 1_000_000, "duration_s": 120.0}
    eight = {"partitions": 8, "partitions_per_request": 8}
    batches: list[tuple[str, str, dict[str, Any]]] = [
        ("plain", "8 partitions × 40 events per request", {**eight, "records_per_request": 40}),
        (
            "lz4",
            "8 partitions × 50 events per request, lz4",
            {**eight, "records_per_request": 50, "compression": "lz4"},
        ),
        ("zstd", "1,000 events per request, zstd", {"records_per_request": 1000, "compression": "zstd"}),
    ]
    return [
        *(
            _produce(
                f"events-{name}",
                f"32 connections, {title}, acks=1",
                {"concurrency": 32, "acks": 1, **options},
                Bar("os", "kafka", 0.8, 1.2),
                number=4,
                sides=("commit", "os", "kafka"),
            )
            for name, title, options in batches
        ),
        *(
            Scenario(
                name=f"fifty-producers-{codec}",
                number=4,
                title=f"50 producers × 50 partitions, 1,000,000 events, {codec}, idempotent, acks=all",
                metric="records_per_s",
                options={**fifty, "compression": codec},
                sides=("commit", "os", "kafka"),
                bars=(bar,),
            )
            for codec in ("lz4", "snappy")
        ),
    ]  # fmt: skip


def _reading() -> list[Scenario]:
    bar = Bar("os", "kafka", 0.7, 1.0)

    def fetch(name: str, title: str, prepared: int, importance: int = 2, **options: Any) -> Scenario:
        return Scenario(
            name=name,
            number=5,
            title=title,
            metric="bytes_per_s",
            kind="fetch",
            options={"mode": "consume", "partitions": 4, "duration_s": 120.0, **options},
            quick={},
            prepared_bytes=prepared,
            sides=("commit", "os", "kafka"),
            bars=(bar,),
            importance=importance,
            shares="fetch",
        )

    return [
        fetch("fetch-one-consumer", "2 GB of events read by one consumer", 2 * GIBIBYTE, importance=1, consumers=1),
        fetch("fetch-four-consumers", "2 GB of events read by four consumers", 2 * GIBIBYTE, consumers=4),
        fetch("fan-out-ten", "200 MB of events for each of ten consumers", GIBIBYTE // 5, consumers=10, fan_out=True),
        fetch(
            "catch-up-ten", "the same with responses of 50 MB", GIBIBYTE // 5,
            consumers=10, fan_out=True, fetch_bytes_max=50 << 20,
        ),
        Scenario(
            name="tail-hundred",
            number=5,
            title="100 consumers at the ends of 100 partitions, 5,000 events/s: producer to consumer, p99",
            metric="p99_us",
            options={
                "mode": "round-trip", "concurrency": 100, "partitions": 100, "consumers": 100, **_EVENTS,
                "rate_limit": 5000.0, "acks": 1, "warmup_s": 20.0, "duration_s": 10.0,
            },
            quick={"warmup_s": 15.0, "duration_s": 5.0},
            sides=("commit", "os", "kafka"),
            bars=(Bar("commit", "kafka", 1.0, 1.0),),
        ),
    ]  # fmt: skip


def _publishing() -> list[Scenario]:
    rdkafka = {"client": "librdkafka", **_EVENTS, "compression": "lz4", "acks": -1, "idempotent": True}
    bar = Bar("commit", "kafka", 1.0, 1.5)
    return [
        Scenario(
            name="awaited-1000",
            number=6,
            title="1,000 events, each awaited before the next, librdkafka, lz4, idempotent, linger 0",
            metric="elapsed_s",
            options={**rdkafka, "concurrency": 1, "message_count": 1000, "duration_s": 60.0},
            sides=("commit", "os", "kafka"),
            bars=(bar,),
        ),
        Scenario(
            name="at-once-100",
            number=6,
            title="100 events at once, librdkafka, lz4, idempotent, linger 0",
            metric="elapsed_s",
            options={**rdkafka, "concurrency": 100, "message_count": 100, "duration_s": 60.0},
            sides=("commit", "os", "kafka"),
            bars=(bar,),
        ),
        Scenario(
            name="steady-5000",
            number=6,
            title="5,000 events/s, 8 consumers of a group, librdkafka: producer to consumer, p99",
            metric="p99_us",
            options={
                "mode": "round-trip", "client": "librdkafka", **_EVENTS, "partitions": 8, "consumers": 8,
                "concurrency": 1000, "rate_limit": 5000.0, "acks": -1, "warmup_s": 20.0, "duration_s": 300.0,
                "compression": "lz4", "linger_ms": 5,
            },
            quick={"warmup_s": 15.0, "duration_s": 10.0},
            sides=("commit", "kafka"),
            bars=(Bar("commit", "kafka", 1.0, 1.0),),
        ),
    ]  # fmt: skip


def _topics() -> list[Scenario]:
    options = {"mode": "metadata", "metadata_step": "auto-create", **_EVENTS, "duration_s": 120.0}
    return [
        Scenario(
            name="auto-create-10",
            number=7,
            title="10 topics auto-created one after another",
            metric="elapsed_s",
            options={**options, "concurrency": 1, "message_count": 10},
            sides=("commit", "kafka"),
            bars=(Bar("commit", "kafka", 3.0, 10.0),),
            importance=1,
        ),
        Scenario(
            name="auto-create-128",
            number=7,
            title="128 clients that each auto-create a topic, with 10,000 events/s in the background",
            metric="elapsed_s",
            options={**options, "concurrency": 128, "message_count": 128},
            background_rate=10_000.0,
            sides=("commit", "kafka"),
            bars=(Bar("commit", "kafka", 3.0, 10.0),),
        ),
    ]


def _life() -> list[Scenario]:
    bar = Bar("commit", "kafka", 3.0, 10.0)

    def start(name: str, title: str, metric: str, partitions: int, importance: int = 2) -> Scenario:
        return Scenario(
            name=name,
            number=8,
            title=title,
            metric=metric,
            kind="start",
            partitions_before=partitions,
            sides=("commit", "kafka"),
            bars=(bar,),
            importance=importance,
        )

    return [
        start("start-empty", "start of an empty node until it responds", "start_s", 0, importance=1),
        start("start-1000", "start with 1,000 partitions", "start_s", 1000),
        start("start-10000", "start with 10,000 partitions", "start_s", 10_000, importance=4),
        start("recover-1000", "restart after kill -9 with 1,000 partitions", "recovery_s", 1000),
        start("stop-1000", "clean stop with 1,000 partitions", "stop_s", 1000),
        start("memory-idle", "resident memory, empty and idle", "resident_mb", 0, importance=1),
        Scenario(
            name="idle-1000-consumers",
            number=8,
            title="CPU with 1,000 idle long-polling consumers",
            metric="cpu_share",
            kind="idle",
            options={"mode": "consume", "consumers": 1000, "fan_out": True, "warmup_s": 5.0, "duration_s": 10.0},
            quick={"warmup_s": 3.0, "duration_s": 5.0},
            sides=("commit", "kafka"),
            bars=(bar,),
        ),
        Scenario(
            name="failover",
            number=8,
            title="three nodes, RF 3, kill -9 of the leader: the longest time without an acknowledgement, acks=all",
            metric="gap_s",
            kind="failover",
            options={"concurrency": 16, "replication_factor": 3, **_EVENTS, "acks": -1, "duration_s": 600.0},
            kills=5,
            quick={},
            sides=("commit", "kafka"),
            bars=(bar,),
            nodes=3,
            importance=1,
        ),
    ]


def _growth() -> list[Scenario]:
    """Scenarios for the charts in docs/performance. The last part of a name is the x value."""
    thousand = {"concurrency": 1000}
    sizes = {"max.message.bytes": str(12 << 20)}
    points: list[tuple[str, str, dict[str, Any]]] = [
        *(
            # Each connection writes to one partition, so 1,000 connections use all partitions.
            (f"partitions-{count}", f"1,000 connections over {count:,} partitions", {"partitions": count, **thousand})
            for count in (1, 10, 100, 1000)
        ),
        *(
            (f"connections-{count}", f"{count:,} connections", {"concurrency": count})
            for count in (1, 16, 128, 1000, 5000)
        ),
        *(
            (f"size-{size}", f"16 connections, records of {size:,} B", {"concurrency": 16, "message_size": size})
            for size in (16, 256, 4096, 65_536, 1 << 20, 10 << 20)
        ),
    ]
    return [
        _produce(
            f"growth-{name}",
            title,
            {"concurrency": 128, **options, **({"topic_configs": sizes} if "message_size" in options else {})},
            number=9,
            sides=("commit", "kafka"),
            shares="growth",
            importance=3,
        )
        for name, title, options in points
    ]


def _transactions() -> list[Scenario]:
    rdkafka = {"client": "librdkafka", **_EVENTS, "acks": -1, "idempotent": True, "duration_s": 10.0}
    common: dict[str, Any] = {
        "number": 10,
        "sides": ("commit", "os", "kafka"),
        "bars": (Bar("commit", "kafka", 1.0, 2.0), Bar("os", "kafka", 1.0, 2.0)),
    }

    def produce(name: str, partitions: int, title: str) -> Scenario:
        return Scenario(
            name=name,
            title=title,
            metric="transactions_per_s",
            kind="transactions",
            options={**rdkafka, "partitions": partitions},
            quick={"duration_s": 5.0},
            shares="transactions",
            importance=1,
            **common,
        )

    def read(name: str, title: str, aborted_percent: int) -> Scenario:
        return Scenario(
            name=name,
            title=title,
            metric="bytes_per_s",
            kind="read-committed",
            options={
                "mode": "consume", "read_committed": True, "partitions": 8, "consumers": 10, "fan_out": True,
                "duration_s": 120.0,
            },
            transactions_before=4000,
            aborted_percent=aborted_percent,
            shares="transactions",
            **common,
        )  # fmt: skip

    return [
        produce("transactions-1", 1, "transactions of 100 events, one partition, librdkafka"),
        produce("transactions-16", 16, "transactions of 100 events over 16 partitions, librdkafka"),
        Scenario(
            name="exactly-once-copy",
            title="consume 100 events, transform, produce and commit the offsets in a transaction, librdkafka",
            metric="transactions_per_s",
            kind="copy",
            options=rdkafka,
            quick={"duration_s": 5.0},
            shares="transactions",
            **common,
        ),
        read(
            "read-committed",
            "100 MB of events in 4,000 transactions, read by each of ten consumers with read_committed",
            0,
        ),
        read("read-committed-aborted", "the same, but half of the transactions were aborted", 50),
    ]


def _secured() -> list[Scenario]:
    """TLS with ECDSA P-256 on both sides, and logins."""
    common: dict[str, Any] = {"number": 11, "sides": ("commit", "os", "kafka"), "importance": 2}
    tls = {**common, "protocol": "SSL", "shares": "tls"}
    bulk = {"concurrency": 4, "partitions": 4, "partitions_per_request": 4, "records_per_request": 1000, "acks": 1}
    read = {"mode": "consume", "partitions": 4, "duration_s": 120.0, "consumers": 4}
    as_shipped = (Bar("os", "kafka", 0.8, 1.2),)
    return [
        _produce(
            "tls-single",
            "128 connections with TLS, one event, acks=1",
            {"concurrency": 128, "acks": 1},
            Bar("commit", "kafka", 0.8, 1.2),
            *as_shipped,
            **tls,
        ),
        Scenario(
            name="tls-bulk",
            title="4 connections with TLS, 1.4 MB requests: 4 partitions × 1,000 events",
            metric="bytes_per_s",
            options={**bulk, **_EVENTS, **_WARM},
            quick=_QUICK,
            bars=as_shipped,
            **tls,
        ),
        Scenario(
            name="tls-fetch",
            title="1 GB of events read by four consumers with TLS",
            metric="bytes_per_s",
            kind="fetch",
            options=read,
            prepared_bytes=GIBIBYTE,
            bars=as_shipped,
            **tls,
        ),
        Scenario(
            name="scram-logins",
            title="1,000 clients that log in with SCRAM at once, with 5,000 events/s in the background",
            metric="elapsed_s",
            kind="logins",
            logins=1000,
            background_rate=5000.0,
            protocol="SASL_PLAINTEXT",
            bars=(Bar("commit", "kafka", 0.8, 1.2),),
            **{**common, "sides": ("commit", "kafka")},
        ),
    ]


def _cores() -> list[Scenario]:
    """What more than one core changes, and large records. Each process leads some of the partitions."""
    common: dict[str, Any] = {
        "number": 12,
        "sides": ("commit", "commit-2", "free-threaded", "kafka", "kafka-durable"),
        "shares": "cores",
        "settings": {"message.max.bytes": str(12 << 20), "log.segment.delete.delay.ms": "1000"},
    }
    small = {**common, "sides": ("commit", "commit-2", "free-threaded", "kafka")}
    two, shipped = Bar("commit-2", "kafka", 1.0, 1.2), Bar("commit", "kafka", 0.8, 1.0)
    large, durable = Bar("commit", "kafka", 0.8, 1.0), Bar("commit", "kafka-durable", 1.2, 1.5)
    # All partitions of a request have the same leader, so each process must lead at least 16.
    wide = {"concurrency": 128, "partitions": 40, "partitions_per_request": 16, "acks": 1}
    bulk = {"concurrency": 4, "partitions": 8, "partitions_per_request": 4, "records_per_request": 1000, "acks": 1}
    huge = {"concurrency": 4, "partitions": 8, "message_size": 10 << 20, "acks": 1}
    return [
        _produce(
            "cores-single",
            "128 connections over 16 partitions, one event, acks=1",
            {"concurrency": 128, "partitions": 16, "acks": 1},
            two,
            shipped,
            **small,
        ),
        _produce(
            "cores-wide",
            "128 connections, 16 of 40 partitions per request with one event each, acks=1",
            wide,
            two,
            shipped,
            **small,
        ),
        _produce(
            "cores-1mb",
            "4 connections, 1.4 MB requests: 4 partitions × 1,000 events, acks=1",
            bulk,
            large,
            durable,
            metric="bytes_per_s",
            **common,
        ),
        _produce(
            "cores-10mb",
            "4 connections, records of 10 MB, acks=1",
            huge,
            large,
            durable,
            metric="bytes_per_s",
            **common,
        ),
    ]


SCENARIOS: tuple[Scenario, ...] = (
    *_single(), *_cluster(), *_bulk(), *_reading(), *_publishing(), *_topics(), *_life(), *_growth(),
    *_transactions(), *_secured(), *_cores(),
)  # fmt: skip


def select(only: list[str]) -> list[Scenario]:
    """Scenarios by number, name, or name prefix followed by `*`. An empty list selects all."""
    return [
        scenario
        for scenario in SCENARIOS
        if not only
        or any(
            item in (scenario.name, str(scenario.number))
            or (item.endswith("*") and scenario.name.startswith(item[:-1]))
            for item in only
        )
    ]
