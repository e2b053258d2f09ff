"""Which settings of a connector are secret, and how pages hide them.

Plugins declare their secrets with the type PASSWORD (KIP-769). Not all of them do, so names and values count, too.
If a worker does not describe a plugin, as before Kafka 3.2, all settings of that plugin are hidden.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from millstream.broker.extensions.console.connect.connect_worker import HIDDEN, Worker, WorkerError, masked

# A plugin can be upgraded, so its declarations are read again after this time.
CACHED_S = 60.0
PLUGINS_MAX = 1000
# Shorter secrets are not searched for in error messages, where they would match parts of words.
QUOTED_SECRET_CHARACTERS_MIN = 4

_SECRET_NAME = re.compile(
    r"password|passwd|pwd|passphrase|secret|token|credential|jaas|user\.info|(access|api)[._-]?key|private|\.key$", re.I
)
_SECRET_VALUE = re.compile(r'PRIVATE KEY-----|"(private_key|client_secret|password)"\s*:|authorization"?\s*[:=]', re.I)
# A placeholder such as ${file:…} only refers to a secret that is stored elsewhere.
_PLACEHOLDER = re.compile(r"\$\{[^{}]*\}")
# A setting that names the class of a plugin. The group is the prefix of that plugin's settings.
_PLUGIN = re.compile(r"connector\.class|((?:key|value|header)\.converter)|((?:transforms|predicates)\.[^.]+)\.type")
_OF_CONNECT = ("name", "connector.class", "tasks.max", "topics", "topics.regex")

# The names of the secret settings, by the class of their plugin. None if the worker has not said them.
Declared = Mapping[str, frozenset[str] | None]


class PluginSecrets:
    """Asks one worker which settings of its plugins are secret."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._cached: dict[str, frozenset[str]] = {}
        self._cached_until_s = 0.0

    async def declared(self, configs: Iterable[Mapping[str, Any]], timeout_s: float) -> Declared:
        """The declarations of the plugins that these connectors use."""
        if time.monotonic() >= self._cached_until_s or len(self._cached) > PLUGINS_MAX:
            self._cached, self._cached_until_s = {}, time.monotonic() + CACHED_S
        used = await asyncio.to_thread(lambda: {plugin for config in configs for plugin in _plugins(config).values()})
        plugins = sorted(used)[:PLUGINS_MAX]
        return dict(zip(plugins, await asyncio.gather(*(self._ask(each, timeout_s) for each in plugins)), strict=True))

    async def _ask(self, plugin: str, timeout_s: float) -> frozenset[str] | None:
        if plugin not in self._cached:
            path = f"/connector-plugins/{quote(plugin, safe='', errors='replace')}/config"
            try:
                settings = await self._worker.read(path, list, timeout_s)
            except WorkerError:
                return None
            if not all(isinstance(each, dict) for each in settings):
                return None
            self._cached[plugin] = frozenset(
                str(each.get("name")) for each in settings if each.get("type") == "PASSWORD"
            )
        return self._cached[plugin]


@dataclass(frozen=True, slots=True)
class Secrets:
    """The secret settings of one connector, with their values. `note` tells the visitor what is hidden."""

    values: Mapping[str, str]
    note: str

    @classmethod
    def of(cls, config: Mapping[str, Any], declared: Declared) -> Secrets:
        texts = {name: str(value) for name, value in config.items() if value not in (None, "")}
        names = {name for name, text in texts.items() if _SECRET_NAME.search(name) or _SECRET_VALUE.search(text)}
        notes = []
        for prefix, plugin in _plugins(config).items():
            found = declared.get(plugin)
            if found is None:
                names |= {name for name in texts if name.startswith(prefix) and name not in _OF_CONNECT}
                notes.append(f"Kafka Connect did not say which settings of {plugin} are secret, so all are hidden.")
            else:
                names |= {prefix + name for name in found}
        values = {name: text for name, text in texts.items() if name in names and not _PLACEHOLDER.fullmatch(text)}
        return cls(values, " ".join(dict.fromkeys(notes)) or "Passwords and keys are hidden.")

    def shown(self, name: str, value: object) -> str | None:
        """The value of a setting as pages show it."""
        return HIDDEN if name in self.values else None if value is None else masked(str(value))

    def hidden_in(self, message: str) -> str:
        """An error message of Kafka Connect, without the secrets that it quotes."""
        for secret in sorted(self.values.values(), key=len, reverse=True):
            if len(secret) >= QUOTED_SECRET_CHARACTERS_MIN:
                message = message.replace(secret, HIDDEN)
        return masked(message)


def _plugins(config: Mapping[str, Any]) -> dict[str, str]:
    """The classes of a connector and its converters, transforms and predicates, by the prefix of their settings."""
    return {
        f"{found[found.lastindex]}." if found.lastindex else "": str(value).strip()
        for name, value in config.items()
        if value and (found := _PLUGIN.fullmatch(name))
    }
