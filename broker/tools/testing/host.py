"""The process that runs the nodes of a test's cluster. `HostProcess` starts it and gives it commands.

It loads the program once and forks the nodes, so a node starts in a few milliseconds and shares most of its memory.

Every line of standard input is a request of cli/cluster/control_requests.py, or one of those below. Each one is
answered with a line on standard output, which repeats its `id`.

    {"nodes": 3, "directory": "/tmp/x", "settings": {}, "is_temporary": true, "port": 0, "is_secure": false,
     "restore": null, "owner": 4711}      the first line; a backup, if any, and the process id of the test
    {"command": "keep"}                   do not delete the data at the end

After an empty line, or when the test has ended or was killed, the host kills all nodes and deletes temporary data. It
cannot rely on the end of standard input, because processes that the test has forked keep that pipe open.
"""

from __future__ import annotations

import gc
import json
import os
import select
import shutil
import signal
from pathlib import Path
from typing import Any, TextIO

from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError
from millstream.broker.tools.cli.cluster.control_requests import ClusterRequests
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster

STDIN, STDOUT, STDERR = 0, 1, 2
OWNER_CHECK_S = 0.25


def main() -> None:
    """Run until the test closes the cluster, or ends."""
    # Garbage collection during the imports would find nothing to free. Each node enables it again.
    gc.disable()
    answers = os.fdopen(os.dup(STDOUT), "w", encoding="utf-8")
    os.dup2(STDERR, STDOUT)  # nothing that is printed may get between the answers
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if the test ignores it, no exit status of a node could be read
    parent = os.getppid()
    first = json.loads(_read_line())
    directory = Path(first["directory"])
    try:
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
    except (ClientError, ConfigError) as error:
        _write(answers, {"id": first["id"], "error": str(error)})
        return
    requests = ClusterRequests(cluster, first["settings"])
    found = {"warnings": cluster.warnings, "found_data": [str(each) for each in cluster.found_data]}
    described = requests.answer({"command": "describe"})
    _write(answers, {"id": first["id"], **described, **found, "variables": cluster.needs.variables})
    import millstream.broker.node.process  # noqa: F401 - loaded once, before the nodes are forked

    is_temporary = first["is_temporary"]
    try:
        while _wait_for_request(parent, first["owner"]) and (line := _read_line().strip()):
            request, answer = json.loads(line), {}
            if request["command"] == "keep":
                is_temporary = False
            else:
                # The next line ends the wait for starting nodes: a timeout has then interrupted the test.
                answer = requests.answer(request)
            _write(answers, {"id": request["id"], **answer})
    except BrokenPipeError:
        pass  # the test was killed while it waited for an answer
    finally:
        cluster.kill(cluster.node_ids)
        if is_temporary:
            shutil.rmtree(directory, ignore_errors=True)
    os._exit(0)  # at once: destroying all objects takes longer than starting a node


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


def _wait_for_request(parent: int, owner: int) -> bool:
    """Wait until standard input is readable. Returns False if the test has ended instead."""
    while not select.select([STDIN], [], [], OWNER_CHECK_S)[0]:
        try:
            os.kill(owner, 0)
        except OSError:
            return False
        if os.getppid() != parent:  # the test's id exists until somebody reads its exit status
            return False
    return True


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


def _write(answers: TextIO, answer: dict[str, Any]) -> None:
    answers.write(json.dumps(answer) + "\n")
    answers.flush()
