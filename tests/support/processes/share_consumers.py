"""Members of a share group. Each is a confluent-kafka ShareConsumer in its own process, which a test may kill."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Self

from millstream.protocol.config_numbers import ResourceType
from support.processes.raw_client import RawClient
from support.processes.settings import change_settings

DEADLINE_S = 60.0
PROGRAM = Path(__file__).with_name("share_consumer_process.py")


def configure_group(bootstrap: str, group: str, **settings: str) -> None:
    """`settings` are those of the group, with underscores for dots."""
    dotted = {name.replace("_", "."): value for name, value in settings.items()}
    with RawClient(bootstrap.partition(",")[0]) as client:
        change_settings(client, ResourceType.GROUP, group, dotted)


class ShareConsumers:
    """`received` counts how often each value was delivered, also to members that were killed."""

    def __init__(self, bootstrap: str, group: str, topic: str) -> None:
        self._arguments = [bootstrap, group, topic]
        self._changed = threading.Condition()
        self._members: dict[str, subprocess.Popen[str]] = {}
        self.received: Counter[str] = Counter()
        self.received_by: Counter[str] = Counter()

    def start(self, name: str) -> None:
        command = [sys.executable, str(PROGRAM), *self._arguments]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self._members[name] = process
        threading.Thread(target=self._read, args=(name, process), daemon=True).start()

    def _read(self, name: str, process: subprocess.Popen[str]) -> None:
        assert process.stdout is not None
        for line in process.stdout:
            with self._changed:
                self.received[line.strip()] += 1
                self.received_by[name] += 1
                self._changed.notify_all()

    def kill(self, name: str) -> None:
        process = self._members.pop(name)
        process.kill()
        process.wait()

    def stop(self, name: str) -> None:
        """The member leaves the group. A killed one keeps its partitions until its session ends, after 45 s."""
        self._members[name].terminate()
        self._members[name].wait(DEADLINE_S)
        del self._members[name]

    def wait_for(self, count: int) -> None:
        """Wait until the members have received `count` different records."""
        deadline = time.monotonic() + DEADLINE_S
        with self._changed:
            while len(self.received) < count:
                left_s = deadline - time.monotonic()
                assert left_s > 0, f"{len(self.received)} of {count} records within {DEADLINE_S} s: {self.received_by}"
                self._changed.wait(left_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        for name in tuple(self._members):
            self.kill(name)
