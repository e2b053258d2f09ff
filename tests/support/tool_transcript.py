"""A recorded session with Kafka's command-line tools. `scripts/record_kafka_tools.py` records it again.

| a line that begins with | is |
|---|---|
| `$ ` | a command, without --bootstrap-server |
| `< ` | a line of its standard input |
| a bar | a line of its standard output, up to the last bar |
| `exit ` | its exit code, unless that is 0 |
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

from millstream.broker.client.group_consumer import Membership
from millstream.broker.tools.cli.options import connected

TRANSCRIPT = Path(__file__).parents[1] / "broker/tools/cli/kafka_tools.txt"
# This group has a member during the commands that name it, or that list stable groups.
ACTIVE_GROUP = "active"
FILES = {
    "consumer.properties": "group.id=from-file\nauto.offset.reset=earliest\nisolation.level=read_committed\n",
    "producer.properties": "acks=1\ncompression.type=gzip\n",
}
# What differs from run to run.
_VARYING = {
    r"(?<=TopicId: )\S+": "ID",
    r"(?<=127\.0\.0\.1:)\d{5}": "PORT.",
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}": "UUID".ljust(36, "."),
    r"(?<=Time:)\d{13}": "TIME",
}

# Gets the words of a command and its input. Returns its exit code and its output.
Runner = Callable[[list[str], str], tuple[int, str]]


def recorded_steps() -> list[str]:
    return TRANSCRIPT.read_text().strip("\n").split("\n\n")


def replayed_steps(run: Runner, bootstrap: str, directory: Path) -> Iterator[str]:
    """Run the recorded commands on a new broker with the id 1. Yields each in the form of the transcript."""
    for name, text in FILES.items():
        (directory / name).write_text(text)
    for step in recorded_steps():
        command, *typed = given = [line for line in step.split("\n") if line.startswith(("$", "<"))]
        words = [str(directory / word) if word in FILES else word for word in shlex.split(command[2:])]
        with ExitStack() as stack:
            if ACTIVE_GROUP in words or "stable" in words:
                member = Membership(stack.enter_context(connected(bootstrap)), ACTIVE_GROUP, "orders")
                member.join()
                member.commit({("orders", 0): 1})
                stack.callback(member.leave)
            status, output = run([*words, "--bootstrap-server", bootstrap], "".join(f"{line[2:]}\n" for line in typed))
        for pattern, replacement in _VARYING.items():
            output = re.sub(pattern, replacement, output)
        yield "\n".join([*given, *(f"|{line}|" for line in output.splitlines()), *[f"exit {status}"] * bool(status)])
