"""The settings of a connector as people type them: a line for each, as in a properties file, or JSON."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from http import HTTPStatus

from millstream.broker.network.http import HttpError

_WITHOUT_SPACES = ("connector.class", "name")

# For Kafka Connect, null is another value than an empty text, and than a missing setting.
Settings = dict[str, str | None]


def read_settings(text: str) -> Settings:
    """Settings in lines or JSON. Also JSON with a `name` and a `config`, as many manuals have it. Raises HttpError."""
    if text.lstrip().startswith("{"):
        return _from_json(text)
    settings: Settings = {}
    for line in map(str.lstrip, re.split(r"\r\n?|\n", text)):
        if not line or line.startswith("#"):
            continue
        name, found, value = line.partition("=")
        if found and name.strip():
            # Keep the spaces in a value, because they can be part of a password or separator. Only if the line has a
            # space before `=`, as in `name = value`, one space after `=` is removed.
            value = value.removeprefix(" ") if name.endswith(" ") else value
            settings[name.strip()] = value.strip() if name.strip() in _WITHOUT_SPACES else value
        else:
            raise _refusal(f"a line of the settings has no name or no '=': {line[:80]}. Write it like topics=orders")
    return settings


def _from_json(text: str) -> Settings:
    try:
        found = json.loads(text)
    except ValueError as error:
        raise _refusal(f"the settings are not valid JSON: {error}") from None
    config = found.get("config")
    if isinstance(config, dict):
        found = {**config, "name": found.get("name") or config.get("name") or ""}
    settings: Settings = {}
    for name, value in found.items():
        if isinstance(value, dict | list):
            raise _refusal(f'the value of {name} must be text, such as "orders,payments"')
        settings[name] = value if value is None or isinstance(value, str) else json.dumps(value)
    return settings


def _refusal(reason: str) -> HttpError:
    return HttpError(HTTPStatus.BAD_REQUEST, reason)


def settings_text(settings: Mapping[str, str | None]) -> str:
    """The settings as text that `read_settings` can read: lines, or JSON if a value cannot be written in a line."""
    if any(value is None or value != value.strip() or len(value.splitlines()) > 1 for value in settings.values()):
        return json.dumps(settings, indent=2, ensure_ascii=False)
    return "\n".join([f"{name}={value}" for name, value in settings.items()])
