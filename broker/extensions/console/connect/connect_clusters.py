"""Reads and controls the connectors of Kafka Connect through its REST interface.

The setting `connect.url` has the URLs of the workers. A user and password in a URL are sent only to that worker, and
never appear in an error or on a page. A page waits for at most `TIMEOUT_S` for each answer of a worker.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from millstream.broker.extensions.console.confirmation import Effect, Unchanged, confirm, is_from_page, require_name
from millstream.broker.extensions.console.connect.connect_worker import HIDDEN, T, Worker, WorkerError, masked
from millstream.broker.extensions.console.connect.connector_secrets import Declared, PluginSecrets, Secrets
from millstream.broker.extensions.console.connect.connector_settings import Settings, read_settings
from millstream.broker.metadata import name_some
from millstream.broker.network.http import HttpError
from millstream.broker.text.printing import count_text

TIMEOUT_S = 3.0
# The timeout of requests that change a connector. It is longer, because Connect answers a restart only after the tasks
# have reached their new state.
CHANGE_TIMEOUT_S = 15.0
# Characters that the console refuses in the name of a new connector. Connect would create the connector, but since
# Kafka 4.0 it refuses URLs with most of these characters. For braces, it reports an error after the creation.
_UNUSABLE_IN_NAME = re.compile(r"[/\\%{}\x00-\x1f\x7f-\x9f\ud800-\udfff]")
# The longest name of a new connector. The name becomes part of URLs, where a character takes up to 12 bytes, and
# Connect allows only 8 KB for the request line and headers.
NAME_CHARACTERS_MAX = 500
# Matches HTML tags, which are removed from the descriptions of connector settings.
_TAG = re.compile(r"</?[a-z]+>")
# The actions that Kafka Connect has for a connector, and the requests for them.
ACTIONS = {
    "pause": ("PUT", "pause"),
    "resume": ("PUT", "resume"),
    "stop": ("PUT", "stop"),
    "forget": ("DELETE", "offsets"),
}
_STATE_AFTER = {"pause": "PAUSED", "resume": "RUNNING", "stop": "STOPPED"}


@dataclass(frozen=True, slots=True)
class TaskView:
    """One task of a connector. `trace` is the error of a failed task."""

    id: int
    state: str
    worker: str
    trace: str


@dataclass(frozen=True, slots=True)
class ConnectorView:
    cluster: str
    name: str
    kind: str
    state: str
    worker: str
    trace: str
    tasks: list[TaskView]
    settings: Settings
    secrets_note: str

    @property
    def failed(self) -> int:
        return sum(task.state == "FAILED" for task in self.tasks) + (self.state == "FAILED")


@dataclass(slots=True)
class ConnectView:
    """The connectors of all Connect clusters.

    `clusters` are the addresses without logins. `notes` say which of them did not answer."""

    clusters: list[str]
    connectors: list[ConnectorView] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class PluginView:
    """A kind of connector that a cluster has installed."""

    name: str
    type: str
    version: str


@dataclass(frozen=True, slots=True)
class KnownSetting:
    """A setting of a kind of connector. `default` is None if there is none."""

    name: str
    default: str | None
    is_required: bool
    is_important: bool
    documentation: str


@dataclass(frozen=True, slots=True)
class NewConnector:
    """The choices on the page that creates a connector. `settings` are those of the plugin `chosen`."""

    cluster: str
    plugins: list[PluginView]
    chosen: str
    settings: list[KnownSetting]


class ConnectClusters:
    """Reads and changes the connectors of all Connect clusters. `addresses` is the value of `connect.url`."""

    def __init__(self, addresses: str | None) -> None:
        workers = [Worker(text.strip()) for text in (addresses or "").split(",") if text.strip()]
        self._workers = {worker.name: worker for worker in workers}
        self._plugins = {worker.name: PluginSecrets(worker) for worker in workers}

    async def read(self, timeout_s: float = TIMEOUT_S) -> ConnectView:
        """All connectors, sorted by name within their cluster."""
        view = ConnectView(list(self._workers))
        answers = await self._ask_all("/connectors?expand=status&expand=info", dict, view.notes, timeout_s)
        declarations = await asyncio.gather(
            *(self._plugins[name].declared(map(_config, found.values()), timeout_s) for name, found in answers.items())
        )

        def connectors() -> list[ConnectorView]:
            return [
                _connector(cluster, name, each, declared)
                for (cluster, found), declared in zip(answers.items(), declarations, strict=True)
                for name, each in sorted(found.items())
            ]

        # On a thread, because converting the settings of thousands of connectors would block the event loop.
        view.connectors = await asyncio.to_thread(connectors)
        return view

    async def names(self, notes: list[str], timeout_s: float) -> dict[str, list[str]]:
        """The names of the connectors by cluster. `notes` say which clusters are missing."""
        return await self._ask_all("/connectors", list, notes, timeout_s)

    async def _ask_all(self, path: str, kind: type[T], notes: list[str], timeout_s: float) -> dict[str, T]:
        async def ask(worker: Worker) -> T:
            try:
                return await worker.read(path, kind, timeout_s)
            except WorkerError as error:
                notes.append(f"{error}.")
                return kind()

        answers = await asyncio.gather(*map(ask, self._workers.values()))
        return dict(zip(self._workers, answers, strict=True))

    async def find(self, cluster: str, name: str) -> ConnectorView:
        """The connector with this name. Raises HttpError."""
        found = await self._read(cluster, name)
        return _connector(cluster, name, found, await self._plugins[cluster].declared([_config(found)], TIMEOUT_S))

    async def _read(self, cluster: str, name: str) -> dict[str, Any]:
        """The configuration (`info`) and the `status` of a connector, as Kafka Connect sends them. Raises HttpError."""
        path, worker = _path(name), self._worker(cluster)
        try:
            info = await worker.read(path, dict, TIMEOUT_S)
        except WorkerError as error:
            if error.worker_status != HTTPStatus.BAD_REQUEST or not _UNUSABLE_IN_NAME.search(name):
                raise
            hint = "It cannot show or change a connector with / \\ or % in its name, although it lists it"
            raise HttpError(error.status, f"{error}. {hint}") from None
        try:
            status = await worker.read(f"{path}/status", dict, TIMEOUT_S)
        except WorkerError as error:
            if error.worker_status != HTTPStatus.NOT_FOUND:
                raise
            status = {}  # a connector that was just created has no status yet
        return {"info": info, "status": status}

    async def choices(self, cluster: str, chosen: str) -> NewConnector:
        """The plugins of a cluster, and the settings of the one that is `chosen`. Raises HttpError."""
        worker = self._worker(cluster)
        plugins = await worker.read("/connector-plugins", list, TIMEOUT_S)
        known = await worker.read(f"{_path(chosen, 'connector-plugins')}/config", list, TIMEOUT_S) if chosen else []
        names = [PluginView(str(each["class"]), str(each.get("type")), str(each.get("version"))) for each in plugins]
        return NewConnector(cluster, names, chosen, [_known_setting(each) for each in known])

    async def create(self, cluster: str, form: Mapping[str, str]) -> str:
        """Create a connector from a form. The fields are `name` and `settings`. Returns the name."""
        settings = _with_secrets(read_settings(form.get("settings", "")), {})
        # Strip the name as Connect does, so that the returned name is the one that the connector gets.
        name = form.get("name", "").strip() or (settings.get("name") or "").strip()
        _check_new_name(name)
        await self._send(cluster, "POST", "/connectors", {"name": name, "config": {**settings, "name": name}})
        return name

    async def change(self, cluster: str, name: str, form: Mapping[str, str]) -> None:
        """Carry out the action of a form on a connector.

        The field `action` is restart, pause, resume, stop, forget (the connector's offsets), settings or delete.
        `restart` restarts the task in the field `task`, or else the connector with all tasks. `settings` needs the
        field `settings`. `forget` and `delete` cannot be undone, so they need the connector's name in `confirm`."""
        action, task = form.get("action", ""), form.get("task", "")
        path = _path(name)
        if is_from_page(form):
            confirm(form, await self._effect(await self.find(cluster, name), form))
        if action in ("forget", "delete"):
            require_name(form, name)
        if action in ACTIONS:
            method, target = ACTIONS[action]
            await self._send(cluster, method, f"{path}/{target}")
        elif action == "settings":
            present = _config(await self._read(cluster, name))
            secrets = Secrets.of(present, await self._plugins[cluster].declared([present], TIMEOUT_S))
            settings = _with_secrets(read_settings(form.get("settings", "")), present)
            await self._send(cluster, "PUT", f"{path}/config", {**settings, "name": name}, secrets.hidden_in)
        elif action == "delete":
            await self._send(cluster, "DELETE", path)
        elif action != "restart":
            names = ", ".join(["restart", *ACTIONS, "settings"])
            raise HttpError(HTTPStatus.BAD_REQUEST, f"action must be one of {names} or delete")
        elif not task:
            await self._send(cluster, "POST", f"{path}/restart?includeTasks=true")
        elif task.isascii() and task.isdecimal():
            await self._send(cluster, "POST", f"{path}/tasks/{task}/restart")
        else:
            raise HttpError(HTTPStatus.BAD_REQUEST, "task must be the number of a task, such as 0")

    async def _effect(self, connector: ConnectorView, form: Mapping[str, str]) -> Effect | None:
        action, name = form.get("action", ""), connector.name
        if connector.state == _STATE_AFTER.get(action):
            raise Unchanged(f"{name} is {connector.state.lower()} already")
        if action == "settings":
            typed = read_settings(form.get("settings", ""))
            if removed := [each for each in connector.settings if each not in (*typed, "name")]:
                losses = [f"These settings are removed: {name_some(removed)}."]
                return Effect(title=f"Change the settings of {name}", button="Change", losses=losses, basis=removed)
        elif action == "delete":
            settings = count_text(len(connector.settings), "setting")
            losses = [f"The connector stops, and loses its {settings} with their passwords. Its offsets stay."]
            return Effect(title=f"Delete the connector {name}", button="Delete", losses=losses, name=name)
        elif action == "forget" and connector.state == "STOPPED":
            worker = self._worker(connector.cluster)
            offsets = (await worker.read(f"{_path(name)}/offsets", dict, TIMEOUT_S)).get("offsets") or []
            loss = f"It loses its offsets in {count_text(len(offsets), 'partition')}, and begins like a new connector."
            return Effect(
                title=f"Begin {name} again", button="Forget the offsets", losses=[loss], basis=offsets, name=name
            )
        elif action == "forget":
            raise HttpError(HTTPStatus.CONFLICT, f"stop {name} first, and resume it afterwards")
        return None

    async def _send(
        self,
        cluster: str,
        method: str,
        path: str,
        body: Mapping[str, object] | None = None,
        hide: Callable[[str], str] | None = None,
    ) -> None:
        try:
            await self._worker(cluster).send(method, path, CHANGE_TIMEOUT_S, body, hide)
        except WorkerError as error:
            if error.worker_status:
                raise
            raise HttpError(error.status, f"{error}. See whether the change was made before you repeat it") from None

    def _worker(self, cluster: str) -> Worker:
        worker = self._workers.get(cluster)
        if worker is None:
            raise HttpError(HTTPStatus.NOT_FOUND, f"connect.url does not name {cluster}")
        return worker


def _check_new_name(name: str) -> None:
    if not name:
        raise HttpError(HTTPStatus.BAD_REQUEST, "type a name for the connector")
    if len(name) > NAME_CHARACTERS_MAX:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"choose a name with up to {NAME_CHARACTERS_MAX} characters")
    if name in (".", "..") or _UNUSABLE_IN_NAME.search(name):
        reason = "Kafka Connect cannot show, change or delete a connector with this name"
        advice = "Choose one without / \\ % { } and control characters, and other than . or .."
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{reason}. {advice}")


def _path(name: str, collection: str = "connectors") -> str:
    if name in (".", ".."):  # in a URL, these names would mean the collection or its parent
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no connector {name}")
    return f"/{collection}/{quote(name, safe='')}"


def _config(found: Mapping[str, Any]) -> Mapping[str, Any]:
    return (found.get("info") or {}).get("config") or {}


def _connector(cluster: str, name: str, found: Mapping[str, Any], declared: Declared) -> ConnectorView:
    status, info = found.get("status") or {}, found.get("info") or {}
    state = status.get("connector") or {}
    settings = _config(found)
    secrets = Secrets.of(settings, declared)
    return ConnectorView(
        cluster=cluster,
        name=name,
        kind=str(status.get("type") or info.get("type") or ""),
        state=str(state.get("state") or ("UNKNOWN" if status else "STARTING")),
        worker=str(state.get("worker_id") or ""),
        trace=secrets.hidden_in(str(state.get("trace") or "")),
        tasks=list(_tasks(status.get("tasks") or (), secrets)),
        settings={key: secrets.shown(key, value) for key, value in sorted(settings.items())},
        secrets_note=secrets.note,
    )


def _tasks(tasks: Sequence[Mapping[str, Any]], secrets: Secrets) -> Iterable[TaskView]:
    for task in tasks:
        trace = secrets.hidden_in(str(task.get("trace") or ""))
        yield TaskView(int(task["id"]), str(task.get("state")), str(task.get("worker_id") or ""), trace)


def _with_secrets(typed: Settings, present: Mapping[str, Any]) -> Settings:
    """The `typed` settings, with the secrets that the page had masked restored from the `present` settings.

    Raises HttpError if a value was edited, but still contains the mask."""
    settings: Settings = {}
    for name, value in typed.items():
        known = present.get(name)
        if known is not None and value in (HIDDEN, masked(str(known))):
            settings[name] = str(known)
        elif HIDDEN in (value or ""):
            reason = f"type the whole value of {name}, with its password. The page shows {HIDDEN} instead of it"
            raise HttpError(HTTPStatus.BAD_REQUEST, reason)
        else:
            settings[name] = value
    return settings


def _known_setting(found: Mapping[str, Any]) -> KnownSetting:
    default = found.get("default_value")
    return KnownSetting(
        name=str(found.get("name")),
        default=None if default is None else str(default),
        is_required=bool(found.get("required")),
        is_important=found.get("importance") == "HIGH",
        documentation=_TAG.sub("", str(found.get("documentation") or "")),
    )
