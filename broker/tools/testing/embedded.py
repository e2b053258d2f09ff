"""`millstream.open`: a durable broker for any Python program. A host runs its node (host.py, durable_node.py)."""

from __future__ import annotations

import atexit
import os
import tempfile
import threading
import time
from collections.abc import Mapping
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Self

from millstream.broker.text.hosts import PORT_MAX
from millstream.broker.tools.testing.arguments import setting_texts, warn, with_setup_file
from millstream.broker.tools.testing.cluster_client import POLL_S_MAX, WAIT_TIMEOUT_S, ClusterClient
from millstream.broker.tools.testing.host_process import ClusterError, HostProcess, refuse_windows

if TYPE_CHECKING:
    from millstream.broker.tools.cli.announcement import RunningNode

# The value of a broker in a notebook lists so many topics, and waits so long for them.
SHOWN_TOPICS_MAX = 50
SHOWING_TIMEOUT_S = 2.0


class Broker(ClusterClient):
    """The result of `millstream.open`. It has the methods of `Cluster` for topics, records and groups.

    `bootstrap` and `client_settings` are for Kafka clients. `console` is the URL of the web console, or empty if that
    is off. `directory` is the data directory."""

    _start_wait_s = WAIT_TIMEOUT_S  # the node may be restarting after a crash

    def __init__(self, directory: Path, running: RunningNode, host: HostProcess | None) -> None:
        """`host` is None if another process has started the node."""
        super().__init__(running.bootstrap, running.schema_registry)
        self.console = running.console
        self.directory = directory
        self._needs_login = running.needs_login
        self._host = host
        self._lock_id = _lock_id(directory)
        self._is_closed = False
        # The calls of `millstream.open` that have returned this object, without those whose `with` block has ended.
        self._user_count = 1
        # Unlike `_lock`, no request holds it.
        self._life_lock = threading.RLock()

    def close(self) -> None:
        """Stop the node cleanly, if this process has started it. Otherwise only close the connections."""
        with self._life_lock:
            self._is_closed = True
            super().close()  # first, because it waits for the requests of other threads
            self._stop_own_node()

    def _stop_own_node(self) -> None:
        host, self._host = self._host, None
        if host is not None and not host.is_inherited:
            host.close()

    def reset(self, *, keep_topics: bool = False, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Raises ClusterError: only nodes that were started for tests may lose their data."""
        raise ClusterError("the broker of millstream.open keeps its data: for a reset, use a millstream.Cluster()")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        """Close the broker, unless another call of `millstream.open` in this process still uses it."""
        with self._life_lock:
            self._user_count -= 1
            if self._user_count <= 0:
                self.close()

    def __repr__(self) -> str:
        state = "closed" if self._is_closed else f"at {self.bootstrap}"
        return f"<millstream.Broker {state}, data in {str(self.directory)!r}>"

    def _repr_html_(self) -> str:
        """The value in a notebook."""
        from html import escape

        rows = {"data": escape(str(self.directory)), "state": "closed"}
        if not self._is_closed:
            rows = {
                "bootstrap": escape(self.bootstrap),
                "console": self.console and f'<a href="{escape(self.console)}">{escape(self.console)}</a>',
                "schema registry": escape(self.schema_registry),
                "data": rows["data"],
                "topics": escape(self._topics_text()),
            }
        # Notebooks render no formulas inside <code>.
        cells = [f"<tr><th>{name}</th><td><code>{html}</code></td></tr>" for name, html in rows.items() if html]
        return f"<table><caption>Millstream</caption>{''.join(cells)}</table>"

    def _topics_text(self) -> str:
        from contextlib import closing

        from millstream.broker.client.client import Bootstrap, Client, parse_addresses
        from millstream.broker.client.errors import ClientError
        from millstream.protocol import KafkaError

        try:
            with closing(Client(Bootstrap(parse_addresses(self._serving_addresses()), SHOWING_TIMEOUT_S))) as client:
                names = sorted(topic.name or "" for topic in client.topics(None) if not topic.is_internal)
        except (ClientError, ClusterError, KafkaError) as error:
            return f"(unknown: {error})"
        more = f" and {len(names) - SHOWN_TOPICS_MAX} more" if len(names) > SHOWN_TOPICS_MAX else ""
        return ", ".join(names[:SHOWN_TOPICS_MAX]) + more or "(none)"

    def _serving_addresses(self) -> str:
        if self._is_closed:
            raise ClusterError("this broker is closed: call millstream.open again")
        if self._needs_login:
            raise ClusterError(
                f"this method has no login for the listener at {self.bootstrap}: use a Kafka client, or add a "
                "PLAINTEXT listener to the setting listeners"
            )
        return self.bootstrap


class _Place:
    """A folder, or the temporary broker, with the broker that this process has started there."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.broker: Broker | None = None


# By process id, because a forked process owns none of its parent's brokers, and by folder. None is the temporary one.
_PLACES: dict[tuple[int, Path | None], _Place] = {}


class _AfterExitHandlers:
    """Stops the nodes when the program ends, so that their folders are free for the next command.

    An ordinary handler of `atexit` would be too early, because other handlers may still flush their producers. Python
    releases the arguments of its handlers after the last one has run. If it does not, the hosts stop their nodes."""

    def __del__(self) -> None:
        for place in list(_PLACES.values()):
            if place.broker is not None:
                place.broker._stop_own_node()


atexit.register(lambda _: None, _AfterExitHandlers())


def open_broker(
    path: str | PathLike[str] | None = None,
    *,
    settings: Mapping[str, object] | None = None,
    setup: str | PathLike[str] | None = None,
    port: int | None = None,
) -> Broker:
    """Return a running Kafka broker that keeps its records, groups and port in the folder `path`.

        broker = millstream.open("data/kafka")
        producer = confluent_kafka.Producer(broker.client_settings)

    The broker listens on 127.0.0.1, and syncs records to disk before it acknowledges them. It stops at `close()`, or
    when this process ends. Without `path`, its data is deleted then. `settings` are broker settings, and `setup` is a
    set-up file.

    The same path gives the same broker, also if another process or `millstream serve` has started it.

    Raises ClusterError if the broker cannot start, or already runs with other values than those of this call."""
    refuse_windows()
    texts = with_setup_file(setting_texts(settings), setup)
    _check_arguments(path, texts, port)
    directory = None if path is None else Path(path).expanduser().resolve()
    place = _PLACES.setdefault((os.getpid(), directory), _Place())
    with place.lock:
        if place.broker is not None and _use_again(place.broker, texts, port):
            return place.broker
        broker = _join_or_start(directory, texts, port)
        place.broker = None if broker._host is None else broker
        return broker


def _check_arguments(path: str | PathLike[str] | None, settings: Mapping[str, str], port: int | None) -> None:
    if path == "":
        raise ClusterError("the path is empty: name a folder, or pass no path for a temporary broker")
    if names := settings.keys() & {"log.dirs", "log.dir"}:
        raise ClusterError(f"the path of millstream.open is the data directory: remove the setting {min(names)}")
    if "port" in settings:
        raise ClusterError("port is not a broker setting: use millstream.open(port=...)")
    if not 0 <= int(port or 0) <= PORT_MAX:
        raise ClusterError(f"the port must be from 1 to {PORT_MAX}, and not {port}")


def _use_again(broker: Broker, settings: Mapping[str, str], port: int | None) -> bool:
    """Count one more user of an own broker. Returns False if its node is down for good."""
    with broker._life_lock:
        if (running := _wait_for_own_node(broker)) is None:
            broker.close()
            return False
        _require_same(running, broker.directory, settings, port)
        broker._user_count += 1
        return True


def _wait_for_own_node(broker: Broker) -> RunningNode | None:
    """Wait while the node restarts after a crash, which its host tries for a limited time.

    Returns None if the host has ended, or if the folder was deleted or replaced."""
    while broker._host is not None and not broker._host.has_ended() and _lock_id(broker.directory) == broker._lock_id:
        if (running := _announced(broker.directory)) is not None:
            return running
        time.sleep(POLL_S_MAX)
    return None


def _lock_id(directory: Path) -> int | None:
    """The inode of the host's lock file. No other file gets it while the host has the file open."""
    from millstream.broker.tools.cli.announcement import HOST_LOCK_FILE, RUN_DIRECTORY

    try:
        return (directory / RUN_DIRECTORY / HOST_LOCK_FILE).stat().st_ino
    except OSError:
        return None


def _join_or_start(directory: Path | None, settings: Mapping[str, str], port: int | None) -> Broker:
    from millstream.broker.tools.cli.announcement import RunningNode

    running = None if directory is None else _announced(directory)
    is_temporary = directory is None
    directory = directory or Path(tempfile.mkdtemp(prefix="millstream-"))
    if running is None:
        host = HostProcess(
            directory, is_durable=True, is_temporary=is_temporary, settings=settings, port=int(port or 0)
        )
        try:
            answer = host.answer()
        except BaseException:
            host.close()
            raise
        running = RunningNode(**answer["running"])
        if answer["is_own"]:
            for text in answer["warnings"]:
                warn(text)
            return Broker(directory, running, host)
        host.close()  # another process was faster
    _require_same(running, directory, settings, port)
    return Broker(directory, running, None)


def _announced(directory: Path) -> RunningNode | None:
    from millstream.broker.tools.cli.announcement import running_node

    try:
        return running_node(directory)
    except OSError as error:
        raise ClusterError(f"cannot read {error.filename}: {error.strerror}") from None


def _require_same(running: RunningNode, directory: Path, settings: Mapping[str, str], port: int | None) -> None:
    """Raises ClusterError unless the running node has every value that the call names."""
    differences = []
    if settings:
        from millstream.broker.tools.cli.announced_settings import difference  # slow to import

        differences = [text for key, value in settings.items() if (text := difference(running, key, value))]
    if port and not running.bootstrap.endswith(f":{port}"):
        differences.append(f"its address is {running.bootstrap}, and not port {port}")
    setup = settings.get("setup.file", "")
    if not differences and setup and running.setup_digest not in ("", setup_digest(setup)):
        differences.append(f"{setup} has changed since its start")
    if not differences:
        return
    if running.owner == os.getpid():
        advice = "call close() on it"
    else:
        advice = f"close it in process {running.owner}" if running.owner else "stop `millstream serve`"
    raise ClusterError(
        f"the broker of {directory} is already running with other settings: {'; '.join(differences)}. To change "
        f"them, {advice} first. To use it as it is, leave them out"
    )


def setup_digest(path: str) -> str:
    """Identifies the content of a set-up file. Empty if it cannot be read."""
    import hashlib

    try:
        return hashlib.sha256(Path(path).read_bytes()).hexdigest()
    except OSError:
        return ""
