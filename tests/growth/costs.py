"""Counts what an operation costs. No count depends on time, or on the load of the computer."""

from __future__ import annotations

import gc
import os
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from types import CodeType, FrameType
from typing import Any

from simulation import SimulatedFilesystem

import millstream

PRODUCT = os.path.dirname(millstream.__file__) + os.sep


class Meter:
    """`costs` adds up what the blocks of `counting` have cost:

    | cost | counts |
    |---|---|
    | `calls` | calls of the product's functions, also of generators that continue |
    | `lines` | executed lines of the product, which show loops without calls |
    | `written_bytes`, `read_bytes`, `syncs` | work of the given disks. Syncs are those of files and of directories |
    | `listed_names` | names that those disks have returned for directories |
    | `objects` | how many more objects are alive afterwards, without a garbage collection. Negative if fewer are |

    Compiled modules and built-in functions have no lines. `objects` are those that the garbage collector knows, such as
    instances and containers, including those of the simulation."""

    def __init__(self) -> None:
        self.costs: Counter[str] = Counter()
        self.lines_by_function: Counter[str] = Counter()
        self.objects_by_type: Counter[str] = Counter()

    def count_least(self, meters: list[Meter]) -> None:
        """Instead of `counting`: the least costs of several repetitions. They omit periodic work of a whole node."""
        self.costs = Counter({name: min(each.costs[name] for each in meters) for name in meters[0].costs})
        self.lines_by_function = min(meters, key=lambda each: each.costs["lines"]).lines_by_function

    def count_kept(self, objects_by_type: Counter[str]) -> None:
        """Instead of `counting`: the cost is the result of `kept_objects`."""
        self.objects_by_type = objects_by_type
        self.costs["objects"] = objects_by_type.total()

    @contextmanager
    def counting(self, *disks: SimulatedFilesystem) -> Iterator[None]:
        """Count the work of this thread and of `disks`. A crash replaces a disk, so it belongs before the block."""
        gc.collect()
        gc.disable()
        tracer, former = _Tracer(), sys.gettrace()
        before = _work_of(disks)
        objects_before = len(gc.get_objects())
        sys.settrace(tracer.on_call)
        try:
            yield
        finally:
            sys.settrace(former)
            objects = len(gc.get_objects()) - objects_before
            gc.enable()
        self.costs.update(_work_of(disks))
        self.costs.subtract(before)
        self.costs.update(calls=tracer.calls, lines=sum(tracer.lines.values()), objects=objects)
        for code, lines in tracer.lines.items():
            self.lines_by_function[f"{code.co_filename.removeprefix(PRODUCT)}: {code.co_qualname}"] += lines


class RealDisks:
    """For `Meter.counting`: the bytes of this thread's system calls. Only Linux counts them."""

    listed_names = 0
    trace = ()

    @property
    def read_bytes(self) -> int:
        return self._count("rchar")

    @property
    def written_bytes(self) -> int:
        return self._count("wchar")

    def _count(self, name: str) -> int:
        if sys.platform != "linux":
            return 0
        with open("/proc/thread-self/io", encoding="ascii") as file:
            return int(dict(line.split(":") for line in file)[name])


def _work_of(disks: tuple[SimulatedFilesystem, ...]) -> dict[str, int]:
    return {
        "written_bytes": sum(disk.written_bytes for disk in disks),
        "read_bytes": sum(disk.read_bytes for disk in disks),
        "listed_names": sum(disk.listed_names for disk in disks),
        "syncs": sum(operation in ("datasync", "sync_directory") for disk in disks for operation, _ in disk.trace),
    }


class _Tracer:
    """Functions for `sys.settrace`."""

    def __init__(self) -> None:
        self.calls = 0
        self.lines: Counter[CodeType] = Counter()

    def on_call(self, frame: FrameType, event: str, argument: object) -> Any:
        code = frame.f_code
        if not code.co_filename.startswith(PRODUCT):
            return None
        self.calls += 1
        lines = 0

        # The hash of a code object takes too long for every line.
        def on_event(frame: FrameType, event: str, argument: object) -> None:
            nonlocal lines
            if event == "line":
                lines += 1
            elif event == "return":
                self.lines[code] += lines

        return on_event
