"""Runs standard clients through restarts and failures, and prints the table of results.

    scripts/soak clients                                                  the whole table
    scripts/soak clients --clients sarama --events paused-node --kafka    one cell, on Apache Kafka

tests/client_table/README.md describes the table. After a failure, the directory with all logs is kept.
"""

from __future__ import annotations

import argparse
import shlex
import shutil
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from client_table.cell import Cell, unused_excuses
from client_table.clients import CLIENTS
from client_table.cluster import TableCluster
from client_table.events import EVENTS
from client_table.load import PATIENCE_S
from client_table.runner import run_event
from support.processes.broker_process import BrokerProcess
from support.toolchains.plain_kafka import KafkaProcess


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for option, names in (("--clients", list(CLIENTS)), ("--events", list(EVENTS))):
        parser.add_argument(option, nargs="+", choices=names, default=names, metavar="NAME", help=", ".join(names))
    parser.add_argument("--rounds", type=int, default=1, help="how often each event happens (default 1)")
    parser.add_argument("--patience", type=float, default=PATIENCE_S, help="seconds until a program has stalled")
    parser.add_argument("--await-known", action="store_true", help="wait for known stalls, too, which is the default")
    nodes = parser.add_mutually_exclusive_group()
    nodes.add_argument("--kafka", action="store_true", help="run Apache Kafka 4.4")
    nodes.add_argument("--command", type=shlex.split, help="run this `millstream`, such as that of another release")
    return parser.parse_args()


def summary(cells: list[Cell]) -> str:
    """The kinds of problems in all rounds. Known bugs are in parentheses."""
    kinds = {problem.kind.upper() for cell in cells for problem in cell.problems}
    kinds |= {f"({problem.kind})" for cell in cells for problem in cell.known_problems}
    return " ".join(sorted(kinds)) or "ok"


def main() -> int:
    arguments = parse_arguments()
    clients = [CLIENTS[name] for name in arguments.clients]
    for client in clients:
        client.command()  # installs it
    directory = Path(tempfile.mkdtemp(prefix="millstream-soak-"))
    print(f"the logs are in {directory}", flush=True)
    table: dict[tuple[str, str], list[Cell]] = defaultdict(list)
    cluster = TableCluster(directory, KafkaProcess if arguments.kafka else BrokerProcess)
    for node in cluster.nodes.values():
        node.command = arguments.command
        if arguments.kafka:
            node.settings["min.insync.replicas"] = "2"  # Millstream's default for three replicas
    with cluster:
        for event in arguments.events * arguments.rounds:
            for cell in run_event(cluster, EVENTS[event], clients, patience_s=arguments.patience):
                table[cell.client.name, event].append(cell)
    print(f"\n| client | {' | '.join(arguments.events)} |\n|---|{'---|' * len(arguments.events)}")
    for name in arguments.clients:
        print(f"| {name} | {' | '.join(summary(table[name, event]) for event in arguments.events)} |")
    cells = [cell for rounds in table.values() for cell in rounds]
    for bug in unused_excuses(cells):
        print(f"unused excuse: {bug}")
    failures, excused = sum(len(cell.problems) for cell in cells), sum(len(cell.known_problems) for cell in cells)
    print(f"\n{failures} failures and {excused} known problems in {len(cells)} cells")
    if failures:
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
