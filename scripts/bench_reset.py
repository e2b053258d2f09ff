"""Measures `Cluster.reset()` for topics with Avro seed data. Run it as `scripts/bench reset`.

Before each reset, a producer writes to every topic, and a consumer joins a group and commits. The producer stays open.
The consumer is closed first. Otherwise the reset would wait for that consumer to rejoin its group.
"""

from __future__ import annotations

import json
import statistics
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer
from confluent_kafka import Consumer, Producer

import millstream

SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
TIMEOUT_S = 60


def main(
    nodes: Annotated[int, typer.Option(min=1)] = 1,
    topics: Annotated[int, typer.Option(min=1)] = 10,
    records: Annotated[int, typer.Option(min=1, help="Seed records of each topic.")] = 100,
    resets: Annotated[int, typer.Option(min=1)] = 20,
    keep_topics: Annotated[bool, typer.Option("--keep-topics", help="Empty the topics, and keep them.")] = False,
) -> None:
    """Reset a cluster that a test has used, and print how long that takes."""
    names = [f"orders{number}" for number in range(topics)]
    with TemporaryDirectory(prefix="millstream-bench-") as directory:
        setup = write_setup(Path(directory), names, records)
        with millstream.Cluster(nodes, setup=setup, settings={"schema.registry.enable": True}) as cluster:
            times = [use_and_reset(cluster, names, keep_topics=keep_topics) for _ in range(resets)]
            assert all(len(cluster.records(name)) == records for name in names), "only the seed data is left"
    print(f"reset: median {statistics.median(times):.3f} s, first {times[0]:.3f} s, slowest {max(times):.3f} s")


def write_setup(directory: Path, topics: list[str], records: int) -> Path:
    (directory / "order.avsc").write_text(json.dumps(SCHEMA))
    (directory / "orders.jsonl").write_text("".join(json.dumps({"id": number}) + "\n" for number in range(records)))
    setup = {
        "topics": {name: {"records": "orders.jsonl"} for name in topics},
        "schemas": {f"{name}-value": "order.avsc" for name in topics},
    }
    (directory / "setup.yaml").write_text(json.dumps(setup))
    return directory / "setup.yaml"


def use_and_reset(cluster: millstream.Cluster, topics: list[str], *, keep_topics: bool) -> float:
    """Returns the seconds that the reset took."""
    common = {"bootstrap.servers": cluster.bootstrap, "log_level": "0"}
    producer = Producer({**common, "enable.idempotence": True})
    for topic in topics:
        producer.produce(topic, b"from a test")
    unsent = producer.flush(TIMEOUT_S)
    with closing(Consumer({**common, "group.id": "billing", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(topics)
        first = consumer.poll(TIMEOUT_S)
        assert first is not None and not unsent, "the clients have used the cluster"
        consumer.commit(asynchronous=False)
    began = time.perf_counter()
    cluster.reset(keep_topics=keep_topics)
    return time.perf_counter() - began


if __name__ == "__main__":
    typer.run(main)
