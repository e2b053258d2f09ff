"""The invariant that a serving node syncs nothing on its event loop, where a slow disk would stop all clients."""

from __future__ import annotations

import asyncio
import sys
from types import FrameType

from simulation.machines.process import Process

# The functions that may sync there, and why.
EXCEPTIONS = {
    "PartitionLog.remove_failed_write": "the next append may follow in the same iteration",
    "LogAppender.write_pending": "the first write of a coordinator or a marker cannot wait for `LogDirectorySync`",
    "LogAppender.write_part": "the same, if that write is large",
    "TransactionIndex.replace": "the read that finds the index damaged needs the new one",
    "Housekeeping._open_offline": "it is the recovery of a start, which uses the event loop's open files",
    "LogManager._set_aside_offline": "the sizes of offline logs must not apply to a new log of the same name",
    "LogManager.set_aside_failed": "the same, before an offline replica is copied again",
    "ClusterIdentity._on_image_change": "it happens once, when a new controller learns the id of its cluster",
}


def check_sync(process: Process, path: str) -> None:
    """Report an internal error if the caller is the event loop of `process`."""
    if asyncio._get_running_loop() is not process.loop:
        return
    callers: list[str] = []
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_globals["__name__"].startswith("millstream."):
            callers.append(frame.f_code.co_qualname)
        frame = frame.f_back
    if EXCEPTIONS.keys().isdisjoint(callers):
        process.fault(f"the event loop syncs {path} in {' < '.join(callers)}", None)
