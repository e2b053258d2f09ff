"""`millstream.Cluster`: a Kafka cluster for a test, with one process for each node."""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, Unpack

from millstream.broker.tools.cli.settings_for_tests import (
    CONTROL_DIRECTORY,
    SETTINGS_FOR_OLD_DATA,
    USERS_DIRECTORY,
    settings_for_tests,
    user_file_name,
)
from millstream.broker.tools.testing.arguments import setting_texts, warn, with_setup_file
from millstream.broker.tools.testing.cluster_client import WAIT_TIMEOUT_S, ClusterClient
from millstream.broker.tools.testing.faults import Conditions, Fault, add_fault, clear_faults
from millstream.broker.tools.testing.host_process import ClusterError, HostProcess

if TYPE_CHECKING:
    from millstream.broker.client.client import Client

LOG_LINES = 20
NOT_STARTED = "no node of the cluster is running: use it in a `with` block, or call start() or resume()"


class Cluster(ClusterClient):
    """A Kafka cluster on this machine. Nodes are numbered from 1.

        with millstream.Cluster(nodes=3) as cluster:
            producer = confluent_kafka.Producer({"bootstrap.servers": cluster.bootstrap})
            cluster.create_topic("orders", partitions=3)
            cluster.kill(2)

    The nodes end when this process ends, for whatever reason. They keep their ports and data when they are restarted.
    Data and logs are in `directory`. Without a `directory`, they are temporary: they are deleted at the end, but kept
    if an exception leaves the `with` block.

    `settings` are broker settings, such as {"num.partitions": "4"}. Errors are raised as ClusterError, or as KafkaError
    if the cluster refuses a request. Methods may be called from any thread.

    With `restore`, the cluster begins with a copy of the backup in this directory, which `millstream backup` made. Each
    node has a replica of every partition. The backup does not change.

    `setup` is a set-up file with topics, groups and more. A restart applies only what has changed in it.
    Its schemas turn on the registry, and its ACLs the authorizer and `secure`.

    `port` is that of node 1, and the other nodes use the ports after it. By default, all get free ports.

    With `secure`, clients need TLS and a login, as after `millstream cluster start --secure`. `client_settings` has
    their settings for librdkafka. The file `command_config` has them for Java and for the command `millstream`.
    """

    def __init__(
        self,
        nodes: int = 1,
        *,
        settings: Mapping[str, object] | None = None,
        directory: str | Path | None = None,
        restore: str | PathLike[str] | None = None,
        setup: str | PathLike[str] | None = None,
        port: int | None = None,
        secure: bool = False,
    ) -> None:
        super().__init__(bootstrap="")
        self._node_count = nodes
        self._port = int(port or 0)
        self._is_secure = bool(secure)
        self.command_config: Path | None = None
        # The passwords of a secure cluster's own users, by name.
        self._passwords: dict[str, str] = {}
        # The random passwords of the set-up file's users, by the name of their environment variable.
        self._variables: dict[str, str] = {}
        self._settings = with_setup_file(setting_texts(settings), setup)
        self._is_temporary = directory is None
        self._restore = None if restore is None else str(Path(restore).absolute())
        self.directory = Path(directory).absolute() if directory is not None else Path()
        self._host: HostProcess | None = None
        self._running: set[int] = set()
        self._needs_other_login = False
        # The data directories that nodes had used before the first start of this object.
        self._found_data: list[str] | None = None

    def client_settings_of(self, user: str) -> dict[str, str]:
        """Like `client_settings`, for a user, such as one of the set-up file: `cluster.client_settings_of("admin")`."""
        if not self._login:
            raise ClusterError("the cluster has no logins: start it with secure=True, --millstream-secure or --secure")
        path = self.directory / USERS_DIRECTORY / f"{user_file_name(user)}.json"
        if not path.exists():
            known = ", ".join(sorted(each.stem for each in path.parent.glob("*.json")))
            raise ClusterError(f"the set-up file has no user {user}: the users are {known}")
        return dict(json.loads(path.read_text(encoding="utf-8")))

    # --- nodes -------------------------------------------------------------------------------------------------

    @property
    def nodes(self) -> list[int]:
        """The ids of all nodes."""
        return list(range(1, self._node_count + 1))

    def start(self, *nodes: int) -> Self:
        """Start nodes and wait until they are ready: `cluster.start(2)`. Without arguments: all that do not run."""
        with self._lock:
            is_first = not self._is_open
            if is_first:
                self._open()
            try:
                self._command("start", nodes or sorted(set(self.nodes) - self._running_nodes()))
            except BaseException as error:
                if is_first:
                    self.close()
                elif not isinstance(error, ClusterError):  # only the wait was interrupted, and the nodes start
                    self._running.update(nodes or self.nodes)
                raise
        return self

    def stop(self, *nodes: int) -> None:
        """Shut nodes down (SIGTERM): `cluster.stop(2)`. They hand over their partitions. Without arguments: all."""
        self._end("stop", nodes)

    def kill(self, *nodes: int) -> None:
        """End nodes at once (SIGKILL): `cluster.kill(2)`. Without arguments: all."""
        self._end("kill", nodes)

    def pause(self, *nodes: int) -> None:
        """Suspend nodes: `cluster.pause(2)`. They keep their connections, but do not respond."""
        self._end("pause", nodes)

    def resume(self, *nodes: int) -> None:
        """Let paused nodes continue: `cluster.resume(2)`."""
        with self._lock:
            self._command("resume", nodes or self.nodes)

    def reset(self, *, keep_topics: bool = False, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Return the cluster to its set-up file, or make it empty if it has none: `cluster.reset()`.

        All nodes run afterwards, at the same addresses. Clients may stay open, and schema ids keep their meaning.
        The reset removes the members of groups that do not poll, and waits up to `timeout_s` until the others read.

        With `keep_topics`, the schemas stay, and so do the topics with their partitions and settings. The topics are
        emptied and get the seed data again. Their offsets continue."""
        from millstream.broker.client.errors import ClientError
        from millstream.broker.extensions.faults.rules import ResetOptions
        from millstream.broker.tools.cli.cluster.resetting import reset_nodes

        if self._restore is not None:
            raise ClusterError("a reset would delete the data of the backup: start a new cluster for each test instead")
        if self._found_data:
            raise ClusterError(
                f"a reset would delete the data that {self._found_data[0]} had before this cluster used it: start the "
                "cluster in an empty directory"
            )
        with self._lock:
            self.clear_faults()
            self.resume()
            self.start()
            options = ResetOptions(
                keep_topics=bool(keep_topics),
                passwords=self._passwords,
                mechanism=self._login.get("sasl.mechanism", ""),
                timeout_s=timeout_s,
                addresses=self._control_addresses(),
            )
            try:
                reset_nodes(self._control_directory, options)
            except ClientError as error:
                raise ClusterError(str(error)) from None

    # --- faults ------------------------------------------------------------------------------------------------

    def fail(self, api: str, *, error: str, **conditions: Unpack[Conditions]) -> Fault:
        """Answer requests with an error: `cluster.fail("Produce", error="NOT_LEADER_OR_FOLLOWER", topic="orders")`.

        Faults affect the clients of a test, but not the methods of this class. `conditions` choose the requests: topic,
        group, client_id, node, skip, times and served (see Conditions).
        """
        return self._add_fault(action="error", api=api, error=error, **conditions)

    def delay(self, api: str, *, seconds: float, **conditions: Unpack[Conditions]) -> Fault:
        """Serve requests later: `cluster.delay("Fetch", seconds=1, client_id="billing-1")`."""
        return self._add_fault(action="delay", api=api, seconds=seconds, **conditions)

    def silence(self, api: str, **conditions: Unpack[Conditions]) -> Fault:
        """Do not answer requests: `cluster.silence("Heartbeat", group="billing")`."""
        return self._add_fault(action="silence", api=api, **conditions)

    def disconnect(self, api: str, **conditions: Unpack[Conditions]) -> Fault:
        """Close the connection instead of answering: `cluster.disconnect("Produce", served=True, times=1)`."""
        return self._add_fault(action="disconnect", api=api, **conditions)

    def clear_faults(self) -> None:
        """Remove all faults: `cluster.clear_faults()`."""
        clear_faults(self._control_directory)

    def _add_fault(self, **fields: object) -> Fault:
        return add_fault(self._control_directory, self.nodes, **fields)

    # --- time --------------------------------------------------------------------------------------------------

    def apply_retention(self) -> None:
        """Delete expired records now, instead of every five minutes: `cluster.apply_retention()`."""
        self._tell_nodes("/retention")

    def compact(self) -> None:
        """Compact all topics with cleanup.policy=compact now: `cluster.compact()`.

        Raises ClusterError if a partition stays uncompacted, for example because of an open transaction."""
        self._tell_nodes("/compaction")

    def pass_queue_time(self, seconds: float) -> None:
        """Let time pass for the records that share groups have not finished: `cluster.pass_queue_time(60)`.

        Locks and pauses of released records end earlier, and delayed records are due earlier."""
        self._tell_nodes(f"/queue-time/{round(seconds * 1000)}")

    @property
    def control_address(self) -> str:
        """The address of a node's HTTP server for tests, for `millstream faults --control`."""
        return self._control_addresses()[0]

    def _tell_nodes(self, path: str) -> None:
        from millstream.broker.client.errors import ClientError
        from millstream.broker.client.node_control import call_node

        for address in self._control_addresses():
            try:
                call_node(address, "POST", path)
            except ClientError as error:
                raise ClusterError(str(error)) from None

    def _consumer_reports(self) -> list[Any]:
        from millstream.broker.client.errors import ClientError
        from millstream.broker.client.node_control import call_node

        reports = []
        for address in self._control_addresses():
            with suppress(ClientError):  # the node has just ended, so nobody reads from it
                reports.append(call_node(address, "GET", "/consumers"))
        return reports

    def _control_addresses(self) -> list[str]:
        if not (running := self._running_nodes()):
            raise ClusterError(NOT_STARTED)
        return [(self._control_directory / f"node-{node}").read_text() for node in sorted(running)]

    @property
    def _control_directory(self) -> Path:
        if not self._is_open:
            raise ClusterError(NOT_STARTED)
        return self.directory / CONTROL_DIRECTORY

    # --- logs --------------------------------------------------------------------------------------------------

    def log_tail(self, lines: int = LOG_LINES) -> str:
        """The last lines of each node's log: `cluster.log_tail(lines=50)`."""
        return "\n".join(
            f"--- node {node}: {path}\n" + "\n".join(path.read_text(errors="replace").splitlines()[-lines:])
            for node in self.nodes
            if (path := self.directory / f"node-{node}" / "node.log").exists()
        )

    def _serving_addresses(self) -> str:
        if not (running := self._running_nodes()):
            raise ClusterError(NOT_STARTED)
        if self._needs_other_login:
            raise ClusterError(
                f"this method has no login for the listener at {self.bootstrap}: add a PLAINTEXT listener to the "
                "setting listeners, or use secure=True without that setting"
            )
        every = zip(self.nodes, self.bootstrap.split(","), strict=True)
        return ",".join(address for node, address in every if node in running)

    def _serving_registries(self) -> str:
        urls, running = self.schema_registry.split(","), self._running_nodes()
        if len(urls) != self._node_count or not running:
            return self.schema_registry
        return ",".join(urls[node - 1] for node in sorted(running))

    def _serving(self, client: Client) -> Collection[int]:
        return self._running_nodes()

    def _running_nodes(self) -> set[int]:
        return self._running

    def _explanation(self) -> str:
        return f". The end of the logs:\n{self.log_tail()}"

    # --- start and end -----------------------------------------------------------------------------------------

    def close(self, *, keep_data: bool = False) -> None:
        """End all nodes: `cluster.close()`. Temporary data is deleted, unless `keep_data`.

        In a forked process, this only closes the connections."""
        with self._lock:
            self._disconnect()
            if self._host is not None and self._host.is_inherited:
                return
            host, self._host = self._host, None
            self._running.clear()
            if host is None:
                return
            try:
                if keep_data:
                    host.send(command="keep")
                    host.answer()
            finally:
                host.close()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        explanation = self._explanation() if error is not None else ""
        self.close(keep_data=error is not None)
        if error is not None and self._is_temporary:
            error.add_note(f"Kafka's logs and data are kept in {self.directory}{explanation}")

    @property
    def _is_open(self) -> bool:
        return self._host is not None

    def _open(self) -> None:
        if "port" in self._settings:
            raise ClusterError("port is not a broker setting: use Cluster(port=...), or pytest's --millstream-port")
        if self._is_secure and self._restore is not None:
            raise ClusterError("secure cannot be used with restore, because its users are created with a new cluster")
        if self._is_temporary:
            self.directory = Path(tempfile.mkdtemp(prefix="millstream-"))
        self.directory.mkdir(parents=True, exist_ok=True)
        settings = {
            **settings_for_tests(self.directory),
            **(SETTINGS_FOR_OLD_DATA if self._restore else {}),
            **self._settings,
        }
        host = HostProcess(
            self.directory,
            nodes=self._node_count,
            settings=settings,
            is_temporary=self._is_temporary,
            restore=self._restore,
            port=self._port,
            is_secure=self._is_secure,
        )
        try:
            # Import the client now, so that the time for it overlaps with the start of the host.
            import millstream.broker.client.topics  # noqa: F401

            answer = host.answer()
        except BaseException:
            host.close()
            if self._is_temporary:
                shutil.rmtree(self.directory, ignore_errors=True)
            raise
        self._host = host
        if self._found_data is None:
            self._found_data = answer["found_data"]
        self._variables = answer["variables"]
        self._note_addresses(answer)
        for text in answer["warnings"]:
            warn(text)

    def _note_addresses(self, answer: Mapping[str, Any]) -> None:
        """Note how clients connect. `answer` is a description of control_requests.py."""
        self._bootstrap, self._schema_registry = answer["bootstrap"], answer["schema_registry"]
        self._needs_other_login = answer["needs_other_login"]
        if "login" in answer:
            self._login, self._passwords = answer["login"], answer["passwords"]
            self.command_config = Path(answer["command_config"])

    def _end(self, command: str, nodes: tuple[int, ...]) -> None:
        with self._lock:
            self._running.difference_update(nodes or self.nodes)
            self._command(command, nodes or self.nodes)

    def _command(self, command: str, nodes: Iterable[int]) -> None:
        wanted = list(nodes)
        unknown = set(wanted) - set(self.nodes)
        if unknown:
            raise ClusterError(f"there is no node {min(unknown)}: the nodes are {', '.join(map(str, self.nodes))}")
        self._disconnect()
        self._send(command, wanted)

    def _send(self, command: str, nodes: list[int]) -> None:
        if self._host is None:
            raise ClusterError(NOT_STARTED)
        self._host.send(command=command, nodes=nodes)
        self._running = set(self._host.answer()["serving"])
