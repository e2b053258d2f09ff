"""The process that runs the nodes of a `millstream.Cluster`, or the node of `millstream.open`.

`HostProcess` starts it and gives it commands. The first line of standard input describes the nodes:

    {"directory": "/tmp/x", "settings": {}, "port": 0, "is_temporary": true, "is_durable": false,
     "owner": 4711, "environment": {},                  the process id and the variables of the program
     "nodes": 3, "is_secure": false, "restore": null}   only for a cluster; `restore` is a backup

A durable node takes no further request. For a cluster, every later line is a request of
cli/cluster/control_requests.py, or `{"command": "keep"}`, which keeps temporary data at the end. Each line is answered
with a line on standard output, which repeats its `id`.

After an empty line, or when the program has ended or was killed, the host kills the nodes of a cluster, or stops the
durable node cleanly. Then it deletes temporary data. It cannot rely on the end of standard input, because processes
that the program has forked keep that pipe open.
"""

from __future__ import annotations

import gc
import json
import os
import select
import shutil
import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import asdict
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError
from millstream.broker.platform.data_directory import UnusableDirectory
from millstream.broker.tools.cli.announcement import has_ended
from millstream.broker.tools.cli.cluster.control_requests import ClusterRequests
from millstream.broker.tools.cli.cluster.local_cluster import Interrupted, LocalCluster
from millstream.broker.tools.cli.output import os_error_text
from millstream.broker.tools.testing.durable_node import DurableNode

STDIN, STDOUT, STDERR = 0, 1, 2
OWNER_CHECK_S = 0.25


def main() -> NoReturn:
    """Run until the program closes its nodes, or ends."""
    # Garbage collection during the imports would find nothing to free. Each node enables it again.
    gc.disable()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if the parent ignores it, no exit status of a node could be read
    owner = _Owner()
    first = owner.first_request
    # A loaded host has the environment of an earlier call.
    os.environ.clear()
    os.environ.update(first["environment"])
    os.environ.pop("NOTIFY_SOCKET", None)  # the program tells systemd when it is ready or stops, and not its nodes
    time.tzset()
    try:
        if first["is_durable"]:
            _run_durable_node(owner)
        else:
            _run_cluster(owner)
    except (ClientError, ConfigError, UnusableDirectory) as error:
        owner.answer(first, {"error": str(error)})
    finally:
        if owner.deletes_data:
            shutil.rmtree(first["directory"], ignore_errors=True)
    os._exit(0)  # at once: destroying all objects takes longer than starting a node


class _Owner:
    """The program that has started this host."""

    def __init__(self) -> None:
        self._answers = os.fdopen(os.dup(STDOUT), "w", encoding="utf-8")
        os.dup2(STDERR, STDOUT)  # nothing that is printed may get between the answers
        parent = os.getppid()
        line = _read_line()
        if not line.endswith(b"}\n"):  # the program was interrupted before it had sent the whole line
            os._exit(0)
        self.first_request: dict[str, Any] = json.loads(line)
        self.deletes_data: bool = self.first_request["is_temporary"]
        self._pid: int = self.first_request["owner"]
        self._is_parent = parent == self._pid
        self._got_sigterm = False

    def end_at_sigterm(self) -> None:
        """Treat SIGTERM like the end of the program, so that temporary data is still deleted."""

        def note(*_: object) -> None:
            self._got_sigterm = True

        signal.signal(signal.SIGTERM, note)

    def next_request(self) -> dict[str, Any] | None:
        """Wait for a request. Returns None if the program closes its nodes, or has ended."""
        while not select.select([STDIN], [], [], OWNER_CHECK_S)[0]:
            if self._has_ended():
                return None
        line = _read_line().strip()
        return json.loads(line) if line else None

    def wait(self, descriptors: Sequence[int], seconds: float) -> bool:
        """Wait until one of `descriptors` is readable. Returns False after `seconds`.

        Raises Interrupted if the program closes its node, or has ended."""
        deadline = time.monotonic() + seconds
        while (left_s := deadline - time.monotonic()) > 0:
            readable, _, _ = select.select([STDIN, *descriptors], [], [], min(left_s, OWNER_CHECK_S))
            if STDIN in readable or self._has_ended():
                raise Interrupted("the program has closed its broker")
            if readable:
                return True
        return False

    def answer(self, request: Mapping[str, Any], answer: Mapping[str, object]) -> None:
        with suppress(BrokenPipeError):  # the program was killed while it waited for the answer
            self._answers.write(json.dumps({"id": request["id"], **answer}) + "\n")
            self._answers.flush()

    def _has_ended(self) -> bool:
        return self._got_sigterm or has_ended(self._pid) or (self._is_parent and os.getppid() != self._pid)


def _run_durable_node(owner: _Owner) -> None:
    first = owner.first_request
    node = DurableNode(Path(first["directory"]), first["settings"], first["port"], first["owner"], owner.wait)
    with closing(node):
        try:
            running = node.join_or_start()
        except OSError as error:
            raise ClientError(os_error_text(error)) from None
        owner.end_at_sigterm()  # not earlier, because the forked node would inherit the handler
        owner.answer(first, {"running": asdict(running), "is_own": node.is_own, "warnings": node.warnings})
        if node.is_own:
            gc.enable()  # this process may run for months
            node.restart_after_crashes()


def _run_cluster(owner: _Owner) -> None:
    first = owner.first_request
    directory = Path(first["directory"])
    cluster = LocalCluster(
        directory,
        node_count=first["nodes"],
        first_port=first["port"],
        settings=first["settings"],
        interrupt=STDIN,
        is_secure=first["is_secure"],
        is_for_tests=True,
    )
    if first["restore"] is not None:
        _restore(first["restore"], directory, cluster)
    requests = ClusterRequests(cluster, first["settings"])
    found = {"warnings": cluster.warnings, "found_data": [str(each) for each in cluster.found_data]}
    owner.answer(first, {**requests.answer({"command": "describe"}), **found, "variables": cluster.needs.variables})
    import_module("millstream.broker.node.process")  # loaded once, before the nodes are forked
    try:
        while (request := owner.next_request()) is not None:
            if request["command"] == "keep":
                owner.deletes_data = False
                owner.answer(request, {})
            else:
                # The next line ends the wait for starting nodes: a timeout has then interrupted the test.
                owner.answer(request, requests.answer(request))
    finally:
        cluster.kill(cluster.node_ids)
        cluster.close()


def _restore(backup: str, directory: Path, cluster: LocalCluster) -> None:
    """Restore a backup for the nodes.

    Raises ClientError if the directory has data, or the backup cannot be restored."""
    from millstream.broker.extensions.backup import clone_backup
    from millstream.broker.metadata import UnknownMetadata
    from millstream.wal import StorageError

    data = {node_id: cluster.data_directory(node_id) for node_id in cluster.node_ids}
    if any(path.exists() for path in data.values()):
        raise ClientError(f"{directory} has the data of a cluster: restore a backup into a new directory")
    try:
        clone_backup(backup, {node_id: str(path) for node_id, path in data.items()})
    except (StorageError, UnknownMetadata) as error:
        raise ClientError(f"cannot restore the backup {backup}: {error}") from None


def _read_line() -> bytes:
    """One line of standard input, or nothing at its end.

    It is read without a buffer, because the cluster watches standard input while it starts nodes."""
    line = bytearray()
    while not line.endswith(b"\n"):
        more = os.read(STDIN, 1)
        if not more:
            return b""
        line += more
    return bytes(line)
