"""Lets librdkafka, Java and franz-go work against real nodes with faults, and checks what they have seen.

    scripts/soak histories --minutes 10                         run new seeds for 10 minutes
    scripts/soak histories --first-seed 7 --seeds 1             repeat the choices of a seed
    scripts/soak histories --shape 3x1 --features appends,kills choose instead of the seed
    scripts/soak histories --command old/.venv/bin/millstream   check another version
    scripts/soak histories --kafka 4.4.0                        check Apache Kafka

Prints a line for each seed: seed, features, seconds, operations, result. The exit code is 1 if there was an anomaly.
The directory of such a seed is kept, with its history and the logs and data of the nodes. tests/histories/README.md
explains them.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import itertools
import os
import random
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from histories.clients import COMMANDS, ClientProgram
from histories.cluster import PROCESSES_MAX, Broker, Shape
from histories.history import Outcome
from histories.plan import Plan, all_features, plan_of
from histories.runner import Options, run_plan


async def main(arguments: argparse.Namespace) -> int:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    broker = Broker(arguments.command, arguments.kafka)
    options = Options(broker, arguments.seconds, arguments.pause_ms / 1000)
    home = Path(tempfile.mkdtemp(prefix="millstream-histories-", dir=arguments.directory))
    clients = list(installed_clients(home))
    failures = 0
    try:
        for plan in plans(arguments, broker):
            directory, began = home / f"seed-{plan.seed}", time.monotonic()
            verdict = await run_plan(plan, clients, directory, options)
            operations = ", ".join(f"{verdict.outcomes()[outcome]} {outcome}" for outcome in Outcome)
            result = ", ".join(verdict.kinds()) or "valid"
            print(plan.seed, plan, f"{time.monotonic() - began:.0f} s", operations, result, sep="\t", flush=True)
            if verdict.anomalies:
                failures += 1
                print(f"{verdict.explanation()}\nSee {directory}", file=sys.stderr, flush=True)
            elif not arguments.keep:
                shutil.rmtree(directory)
    finally:
        for client in clients:
            await client.stop()
    if not failures and not arguments.keep:
        shutil.rmtree(home)
    return 1 if failures else 0


def installed_clients(home: Path) -> Iterator[ClientProgram]:
    for name in COMMANDS:
        try:
            yield ClientProgram(name, home / f"{name}.log")
        except pytest.skip.Exception as missing:
            print(f"Without {name}: {missing}", file=sys.stderr)


def plans(arguments: argparse.Namespace, broker: Broker) -> Iterator[Plan]:
    deadline = time.monotonic() + 60 * (arguments.minutes or float("inf"))
    count = arguments.seeds or (None if arguments.minutes else 1)
    for seed in itertools.islice(itertools.count(arguments.first_seed), count):
        if time.monotonic() > deadline:
            return
        plan = plan_of(seed, broker, arguments.shape)
        wanted = dict.fromkeys(["appends", *(arguments.features or plan.features)])
        fitting = [name for name in wanted if all_features()[name].fits(plan.shape, broker)]
        yield dataclasses.replace(plan, features=tuple(name for name in fitting if name not in arguments.without))


def shape(text: str) -> Shape:
    nodes, processes = map(int, text.split("x"))
    if nodes < 1 or not 1 <= processes <= PROCESSES_MAX:
        raise ValueError(text)
    return Shape(nodes, processes)


def features(text: str) -> list[str]:
    if unknown := set(text.split(",")) - set(all_features()):
        raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))} is none of {', '.join(all_features())}")
    return text.split(",")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--first-seed", type=int, default=random.randrange(10**6), help="default: a random one")
    add("--seeds", type=int, help="how many seeds to run (default 1)")
    add("--minutes", type=float, help="begin no seed after this time")
    add("--seconds", type=float, default=Options.seconds, help="how long clients work in each seed (default 40)")
    add("--pause-ms", type=float, default=Options.pause_s * 1000, help="between operations of a client (default 300)")
    add("--shape", type=shape, metavar="NODESxPROCESSES", help="default: the seed chooses")
    add("--features", type=features, metavar="NAMES", help=f"some of {', '.join(all_features())}")
    add("--without", type=features, metavar="NAMES", default=[], help="features to omit")
    add("--command", type=shlex.split, default=Broker.command, help="the command of Millstream")
    add("--kafka", metavar="VERSION", help="run Apache Kafka instead")
    add("--keep", action="store_true", help="also keep the directories of valid seeds")
    add("--directory", type=Path, help="parent of the directories of the seeds")
    return parser.parse_args()


if __name__ == "__main__":
    # Nodes start again and again. Compile each module only once, whatever the environment says.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.exit(asyncio.run(main(parse_arguments())))
