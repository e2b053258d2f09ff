"""Measures `millstream produce` and `consume` beside other tools. Run it as `scripts/bench commands`.

Both sides use the same Millstream nodes, and take turns. The time of a turn includes the start of its command, and the
records of each turn are counted. The peer is kcat, or for values with a schema a short program with Confluent's client.
"""

from __future__ import annotations

import base64
import itertools
import json
import os
import random
import shlex
import statistics
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from enum import StrEnum
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, NamedTuple

import typer

import millstream
from laboratory import schema_peer
from laboratory.schema_peer import PARTITIONS

KEYS = 50_000
TIMEOUT_S = 600
HEADERS = "-H source=import -H trace=4bf92f3577b34da6a3ce929d0e0e4736 -H type=order"
NOTES = ("leave with Zoë", "оставьте у двери", "请放在门口。", "اتركه عند الباب", "“thanks” 🙂")
MILLSTREAM = f"{shlex.quote(sys.executable)} -P -m millstream"
SCHEMA_PEER = shlex.join([sys.executable, "-P", schema_peer.__file__])
KCAT_PRODUCE = "kcat -b $BROKERS -P -t $TOPIC -X enable.idempotence=true"
# With its defaults, kcat pauses for a second whenever its queue is full.
KCAT_CONSUME = (
    "kcat -b $BROKERS -C -t $TOPIC -e -q -X fetch.wait.max.ms=10 "
    "-X queued.min.messages=10000000 -X queued.max.messages.kbytes=2000000"
)


class Shape(StrEnum):
    ORDERS = "orders"  # about 220 bytes of JSON
    HEADERS = "headers"  # orders with three headers
    LETTERS = "letters"  # orders with notes in many alphabets
    SMALL = "small"  # 20 bytes
    LARGE = "large"  # 100 KB


RECORDS = dict.fromkeys(Shape, 500_000) | {Shape.SMALL: 2_000_000, Shape.LARGE: 1000}


class Job(NamedTuple):
    """Two shell commands that move `count` records.

    Only a job that consumes has `fill`, which writes its topic. `export` makes the file of an import."""

    name: str
    ours: str
    peer: str
    count: int
    fill: str | None = None
    schema: str | None = None
    export: str | None = None


def main(
    shape: Annotated[
        Shape, typer.Option(help="The records. Only orders are also written with schemas.")
    ] = Shape.ORDERS,
    nodes: Annotated[int, typer.Option(min=1)] = 1,
    rounds: Annotated[int, typer.Option(min=1)] = 3,
    records: Annotated[int | None, typer.Option(min=5, help="A fifth of them are written with a schema.")] = None,
    only: Annotated[str, typer.Option(help="Run the jobs whose names contain this text.")] = "",
) -> None:
    """Print the median seconds of each job, and our rate ÷ the peer's."""
    count = records or RECORDS[shape]
    with (
        TemporaryDirectory(prefix="millstream-bench-") as directory,
        millstream.Cluster(nodes, settings={"flush": "commit", "schema.registry.enable": True}) as cluster,
    ):
        write_files(Path(directory), shape, count)
        bench = Bench(cluster, directory)
        print("| job | Millstream | peer | ratio |\n|---|---|---|---|")
        for job in jobs(shape, count):
            if only in job.name:
                ours_s, peer_s = bench.measure(job, rounds)
                print(f"| {job.name} | {ours_s:.2f} s | {peer_s:.2f} s | {peer_s / ours_s:.2f} |", flush=True)


def write_files(directory: Path, shape: Shape, count: int) -> None:
    generator = random.Random(1)
    lines = [line_of(shape, number, generator) + "\n" for number in range(count)]
    (directory / "plain").write_text("".join(lines))
    (directory / "keyed").write_text("".join(f"c{number % KEYS}|{line}" for number, line in enumerate(lines)))
    (directory / "typed").write_text("".join(lines[: count // 5]))
    schema_peer.write_schemas(directory)


def line_of(shape: Shape, number: int, generator: random.Random) -> str:
    if shape is Shape.SMALL:
        return f"reading {number:012}"
    if shape is Shape.LARGE:
        return base64.b64encode(generator.randbytes(75_000)).decode()
    items = range(generator.randint(1, 4))
    order = {
        "id": number,
        "customer": str(uuid.UUID(int=generator.getrandbits(128))),
        "note": generator.choice(NOTES) if shape is Shape.LETTERS else "leave at reception",
        "status": generator.choice(schema_peer.STATUSES),
        "total": generator.randrange(100_000) / 100,
        "items": [{"sku": f"sku-{generator.randrange(100_000)}", "count": generator.randint(1, 9)} for _ in items],
    }
    return json.dumps(order, ensure_ascii=False)


def jobs(shape: Shape, count: int) -> Iterator[Job]:
    headers = HEADERS if shape is Shape.HEADERS else ""
    produce, consume = f"{MILLSTREAM} produce $TOPIC -b $BROKERS", f"{MILLSTREAM} consume $TOPIC -b $BROKERS"
    keyed = f"{KCAT_PRODUCE} {headers} -K '|' -l keyed"
    template = r"'%p %o %h %k %s\n'" if headers else r"'%p %o %k %s\n'"
    yield Job("produce lines", f"{produce} {headers} -f plain", f"{KCAT_PRODUCE} {headers} -l plain", count)
    yield Job("produce lines with keys", f"{produce} {headers} -K '|' -f keyed", keyed, count)
    yield Job("consume values", consume, KCAT_CONSUME, count, keyed)
    yield Job("consume with a template", f"{consume} -F {template}", f"{KCAT_CONSUME} -f {template}", count, keyed)
    yield Job("consume as JSON", f"{consume} --json", f"{KCAT_CONSUME} -J", count, keyed)
    # kcat cannot import JSON, so it writes the same records from lines with keys.
    export = f"{keyed} && {consume} --json > exported"
    yield Job("import an export", f"{produce} --format json -f exported", keyed, count, export=export)
    for name, file in schema_peer.FILES.items() if shape is Shape.ORDERS else ():
        schema, typed = f"{file} --type json" if file.endswith(".json") else file, count // 5
        peer = f"{SCHEMA_PEER} {file} $BROKERS $REGISTRY $TOPIC"
        write, read = f"{produce} --schema-registry $REGISTRY -f typed", f"{consume} --schema-registry $REGISTRY"
        yield Job(f"produce with a schema: {name}", write, f"{peer} < typed", typed, schema=schema)
        yield Job(f"consume with a schema: {name}", read, f"{peer} {typed}", typed, write, schema)


class Bench:
    """Runs the commands of jobs in a directory with their files."""

    def __init__(self, cluster: millstream.Cluster, directory: str) -> None:
        self._cluster = cluster
        self._directory = directory
        self._names = (f"topic{number}" for number in itertools.count())

    def measure(self, job: Job, rounds: int) -> tuple[float, float]:
        """The median seconds of our command and of the peer's."""
        if job.export is not None:
            self._shell(job.export, self._new_topic(None))
        source = None
        if job.fill is not None:
            self._shell(job.fill, source := self._new_topic(job.schema))
        turns = [[self._turn(job, command, source) for command in (job.ours, job.peer)] for _ in range(rounds)]
        ours_s, peer_s = map(statistics.median, zip(*turns, strict=True))
        return ours_s, peer_s

    def _turn(self, job: Job, command: str, source: str | None) -> float:
        topic = source or self._new_topic(job.schema)
        began = time.perf_counter()
        count = int(self._shell(f"{command} | wc -l", topic))
        seconds = time.perf_counter() - began
        if source is None:
            ends = " ".join(f"-t $TOPIC:{index}:-1" for index in range(PARTITIONS))
            count = sum(
                int(line.split()[-1]) for line in self._shell(f"kcat -b $BROKERS -Q {ends}", topic).splitlines()
            )
        assert count == job.count, f"{command} has moved {count} of {job.count} records"
        return seconds

    def _new_topic(self, schema: str | None) -> str:
        self._cluster.create_topic(topic := next(self._names), partitions=PARTITIONS)
        if schema is not None:
            self._shell(f"{MILLSTREAM} schemas create $TOPIC-value {schema} --schema-registry $REGISTRY", topic)
        return topic

    def _shell(self, command: str, topic: str) -> str:
        variables = {"BROKERS": self._cluster.bootstrap, "REGISTRY": self._cluster.schema_registry, "TOPIC": topic}
        # Like an installed command, the one of a checkout must not compile its modules at each start.
        environment = os.environ | variables | {"PYTHONDONTWRITEBYTECODE": ""}
        bash = ["bash", "-o", "pipefail", "-c", command]
        done = subprocess.run(
            bash, cwd=self._directory, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
        assert done.returncode == 0, f"{command} has failed: {done.stderr}"
        return done.stdout


if __name__ == "__main__":
    typer.run(main)
