"""The process that runs the nodes of a test's cluster. `HostProcess` starts it and gives it commands.

It loads the program once and forks the nodes, so a node starts in a few milliseconds and shares most of its memory.

Every line of standard input is a command in JSON. Each one is answered with a line on standard output: a JSON object
with the result, or with `error` and the reason.

    {"nodes": 3, "directory": "/tmp/x", "settings": {}, "is_temporary": true,
     "restore": null}                                                             the first line; a backup, if any
    {"command": "start", "nodes": [1, 2, 3]}                                      also stop, kill, pause and resume
    {"command": "keep", "nodes": []}                                              do not delete the data at the end

When standard input ends, the test has ended or was killed. The host then kills all nodes and deletes temporary data.
"""

from __future__ import annotations

import gc
import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any, TextIO

from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError
from millstream.broker.tools.cli.local_cluster import Interrupted, LocalCluster

STDIN, STDOUT, STDERR = 0, 1, 2


def main() -> None:
    """Run until standard input ends."""
    # Garbage collection during the imports would find nothing to free. Each node enables it again.
    gc.disable()
    answers = os.fdopen(os.dup(STDOUT), "w", encoding="utf-8")
    os.dup2(STDERR, STDOUT)  # nothing that is printed may get between the answers
    first = json.loads(_read_line())
    directory = Path(first["directory"])
    try:
        cluster = LocalCluster(
            directory, node_count=first["nodes"], first_port=0, settings=first["settings"], interrupt=STDIN
        )
        if first["restore"] is not None:
            _restore(first["restore"], directory, cluster)
    except (ClientError, ConfigError) as error:
        _write(answers, {"error": str(error)})
        return
    addresses = {"bootstrap": cluster.bootstrap, "schema_registry": cluster.schema_registry}
    _write(answers, {**addresses, "nodes": cluster.node_ids})
    import millstream.broker.node.process  # noqa: F401 - loaded once, before the nodes are forked

    is_temporary = first["is_temporary"]
    try:
        while line := _read_line():
            command = json.loads(line)
            if command["command"] == "keep":
                is_temporary = False
            _write(answers, _run(cluster, command["command"], command["nodes"]))
    except (Interrupted, BrokenPipeError):
        pass  # the test was killed while it waited for an answer
    finally:
        cluster.stop(cluster.node_ids, signal.SIGKILL)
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


def _run(cluster: LocalCluster, command: str, nodes: list[int]) -> dict[str, Any]:
    try:
        match command:
            case "start":
                cluster.start(nodes)
            case "stop":
                cluster.stop(nodes)
            case "kill":
                cluster.stop(nodes, signal.SIGKILL)
            case "pause":
                for node_id in nodes:
                    cluster.pause(node_id)
            case "resume":
                for node_id in nodes:
                    cluster.resume(node_id)
    except Interrupted:
        raise
    except ClientError as error:
        return {"error": str(error)}
    return {}


def _read_line() -> bytes:
    """One line of standard input, or nothing at its end.

    It is read without a buffer, because the cluster watches for the end of standard input while it starts nodes."""
    line = b""
    while not line.endswith(b"\n"):
        more = os.read(STDIN, 1 << 16)
        if not more:
            return b""
        line += more
    return line


def _write(answers: TextIO, answer: dict[str, Any]) -> None:
    answers.write(json.dumps(answer) + "\n")
    answers.flush()
