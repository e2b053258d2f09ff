"""The distinct operations of a node on its disk: how they are distinguished, recorded and made to fail."""

from __future__ import annotations

import re
import sys
from dataclasses import dataclass, field
from typing import NamedTuple

from simulation.machines.broker import DATA_DIRECTORY, SimulatedBroker
from simulation.machines.file_names import os_error

_PARTITION = re.compile(rf"^{DATA_DIRECTORY}/([a-z]+-\d+)")
# Files are of one kind if the same code handles them in turn: the two indexes, and the tables of a checkpoint.
_KINDS = (
    (_PARTITION, "PARTITION"),
    (r"\.[^/]+-(delete|stray)\b", r"-\1"),
    (r"\d+", "N"),
    (r"\.wal\.tmp", ".wal"),
    (r"\.timeindex", ".index"),
    (r"(creation-id|log-start-offset|recovery-point-offset|empty-producer-state|cleaner-offset)-", "TABLE-"),
)
# The outermost function of these packages says on whose behalf the disk works, and so who gets its error.
_STORAGE_PACKAGES = ("millstream.wal.", "millstream.broker.log.")


class Operation(NamedTuple):
    """`name` is one of `SimulatedFilesystem`, and `file` a kind of file."""

    name: str
    file: str
    caller: str

    def __str__(self) -> str:
        return f"{self.name} {self.file} by {self.caller}"


@dataclass(slots=True)
class FailingDisks:
    """Records the operations of the disks that it watches, and lets `operation` fail on each of them.

    `for_good`: from then on, that disk fails this operation for all files of the kind, from any caller."""

    operation: Operation | None = None
    error: int = 0
    for_good: bool = False
    seen: dict[Operation, None] = field(default_factory=dict)
    # By node: the partitions in whose directories an operation has failed. "" stands for any other place.
    failed: dict[int, set[str]] = field(default_factory=dict)

    def watch(self, broker: SimulatedBroker) -> None:
        broker.machine.disk.before_operation = lambda name, path: self._before(broker, name, path)

    def _before(self, broker: SimulatedBroker, name: str, path: str) -> None:
        if not broker.has_joined or (self.operation and name != self.operation.name) or not (caller := _caller()):
            return
        operation = Operation(name, _kind_of(path), caller)
        if name != "create":  # the same system call as "open"
            self.seen[operation] = None
        has_failed = broker.node_id in self.failed
        if self.for_good and operation.file == self.operation.file if has_failed else operation == self.operation:
            partition = _PARTITION.match(path)
            self.failed.setdefault(broker.node_id, set()).add(partition[1] if partition else "")
            raise os_error(self.error, path)


def _kind_of(path: str) -> str:
    for pattern, replacement in _KINDS:
        path = re.sub(pattern, replacement, path)
    return path


def _caller() -> str:
    """Empty if the simulation itself reads the disk."""
    frame, caller = sys._getframe(), ""
    while frame := frame.f_back:
        module = frame.f_globals["__name__"]
        if module.startswith(_STORAGE_PACKAGES) or (not caller and module.startswith("millstream.")):
            caller = frame.f_code.co_qualname.partition(".<locals>")[0]
    return caller
