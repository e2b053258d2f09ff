"""One cell of the table: the programs of one client during one event, and what went wrong with them."""

from __future__ import annotations

import itertools
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from client_table.clients import KINDS, Client
from client_table.known_bugs import ANY_EVENT, KNOWN_BUGS, KnownBug, known_bug
from client_table.process import ProgramProcess
from millstream.protocol import TopicPartition

RACK = "rack-1"
PRODUCED_PARTITIONS = 2
BUSY_INTERVAL_S = 0.5
# After a known bug has ended a program, it runs again, as under a service manager.
RESTART_DELAY_S = 2.0
# Where the groups of early consumers begin. A consumer that reads the record before it has reset its position.
COMMITTED_OFFSET = 1

_numbers = itertools.count(1)


@dataclass(frozen=True)
class Role:
    start: str  # early: before the event. late: during it
    pace: str  # busy or quiet
    kind: str  # one of the client's `kinds`

    def __str__(self) -> str:
        return f"{self.start}-{self.pace}-{self.kind}"


ROLES = [Role(*each) for each in itertools.product(("early", "late"), ("busy", "quiet"), KINDS)]


@dataclass(frozen=True)
class Problem:
    """`kind` is ended, stalled, looped, skipped, lost or stored twice."""

    role: Role
    kind: str
    details: str = ""

    def __str__(self) -> str:
        return f"{self.role} {self.kind}: {self.details}"


@dataclass
class Program:
    """`name` is its client id and its group. `due_s` is when it gets its next command, or None while it has one."""

    role: Role
    topic: str
    name: str
    due_s: float | None = 0.0
    has_failed: bool = False
    # Of a producer:
    acknowledged: int = 0
    wanted: int = 1
    # Of a consumer:
    first_offset: int = 0
    positions: dict[int, int] = field(default_factory=dict)
    # Of a share worker, which may get its records in any order: their partitions and offsets.
    received: set[tuple[int, int]] = field(default_factory=set)


class Cell:
    """Call `advance` often. `problems` are those that no known bug of the client explains."""

    def __init__(self, client: Client, event: str, process: ProgramProcess) -> None:
        self.client = client
        self.problems: list[Problem] = []
        self.known_problems: dict[Problem, KnownBug] = {}
        self.event = event
        self._process = process
        self._programs: dict[str, Program] = {}

    def add(self, role: Role, topic: str, partitions: int, first_offset: int = 0) -> Program:
        """The next call of `advance` starts the program."""
        program = Program(role, topic, f"{self.client.name}-{role}-{next(_numbers)}", first_offset=first_offset)
        program.positions = dict.fromkeys(range(partitions), first_offset)
        self._programs[program.name] = program
        return program

    def share_group(self, role: Role, topic: str) -> str:
        return f"{topic}-{self.client.name}-{role.start}"

    def advance(self, loops: Mapping[str, str]) -> None:
        """Read the reports of the programs, and send the commands that are due."""
        for name, kind, details in self._process.new_reports():
            if (program := self._programs.get(name)) and not program.has_failed:
                self._on_report(program, kind, details)
        status = self._process.exit_status
        for program in self._running():
            if program.name in loops:
                self._note(program, "looped", loops[program.name])
            if status is not None:
                self._note(program, "ended", f"the process has exit status {status}")
            elif program.due_s is not None and program.due_s <= time.monotonic():
                self._command(program)

    def demand_records(self) -> None:
        """Each producer is behind until it has written a further record to each partition."""
        for program in self._running():
            program.wanted = program.acknowledged + PRODUCED_PARTITIONS

    def laggards(self, ends: Mapping[TopicPartition, int]) -> list[str]:
        """The names of the programs that are behind."""
        return [program.name for program in self._behind(ends)]

    def note_stalls(self, ends: Mapping[TopicPartition, int], when: str) -> None:
        for program in self._behind(ends):
            self._note(program, "stalled", when)

    def note_losses(self, stored: Collection[str]) -> None:
        for program in self._programs.values():
            if lost := [number for number in range(program.acknowledged) if f"{program.name}:{number}" not in stored]:
                self._note(program, "lost", f"the acknowledged records {lost}")

    def note_duplicates(self, counts: Mapping[str, int]) -> None:
        """`counts`: how often each value is stored. A program that ends after its record was stored repeats it, too."""
        for program in self._programs.values():
            if twice := [number for number in range(program.acknowledged) if counts[f"{program.name}:{number}"] > 1]:
                self._note(program, "stored twice", f"the records {twice}")

    def _running(self) -> list[Program]:
        return [program for program in self._programs.values() if not program.has_failed]

    def _behind(self, ends: Mapping[TopicPartition, int]) -> list[Program]:
        def is_behind(program: Program) -> bool:
            if program.role.kind == "producer":
                return program.acknowledged < program.wanted
            return any(position < ends[program.topic, index] for index, position in program.positions.items())

        return list(filter(is_behind, self._running()))

    def _command(self, program: Program) -> None:
        role, name, number = program.role, program.name, program.acknowledged
        if role.kind == "share-worker":
            self._process.send("work", name, program.topic, self.share_group(role, program.topic))
        elif role.kind != "producer":
            self._process.send("consume", name, program.topic, RACK if role.kind == "rack-consumer" else "")
        elif role.pace == "busy" or number < program.wanted:
            self._process.send("produce", name, program.topic, number % PRODUCED_PARTITIONS, f"{name}:{number}")
        else:
            return
        program.due_s = None

    def _on_report(self, program: Program, kind: str, details: str) -> None:
        if kind == "read":
            self._on_record(program, *map(int, details.split()))
        elif kind == "done" and program.role.kind == "producer":
            program.acknowledged += 1
            program.due_s = time.monotonic() + (0 if program.acknowledged < program.wanted else BUSY_INTERVAL_S)
        else:
            self._note(program, "ended", details or "without an error")
            if not program.has_failed:
                self._restart(program)

    def _on_record(self, program: Program, partition: int, offset: int) -> None:
        if partition not in program.positions:
            return  # it was added later, and clients may need five minutes to notice that
        if program.role.kind == "share-worker":
            program.received.add((partition, offset))
            while (partition, program.positions[partition]) in program.received:
                program.positions[partition] += 1
            return
        position = program.positions[partition]
        if not program.first_offset <= offset <= position:
            self._note(program, "skipped", f"from offset {position} to {offset} in partition {partition}")
        program.positions[partition] = max(position, offset + 1)

    def _restart(self, program: Program) -> None:
        """A producer repeats its record. A consumer needs a new group, because the old member may still be alive."""
        if program.role.kind.endswith("consumer"):
            program.has_failed = True
            program = self.add(program.role, program.topic, len(program.positions))
        program.due_s = time.monotonic() + RESTART_DELAY_S

    def _note(self, program: Program, kind: str, details: str) -> None:
        problem = Problem(program.role, kind, details)
        if bug := known_bug(self.client.name, self.event, str(problem)):
            self.known_problems[problem] = bug
        else:
            self.problems.append(problem)
            program.has_failed = True


def unused_excuses(cells: Collection[Cell]) -> list[KnownBug]:
    """The known bugs of these cells that have not happened."""
    tried = {(cell.client.name, event) for cell in cells for event in (cell.event, ANY_EVENT)}
    used = {bug for cell in cells for bug in cell.known_problems.values()}
    return [bug for bug in KNOWN_BUGS if (bug.client, bug.event) in tried and bug not in used]
