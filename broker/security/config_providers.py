"""Placeholders in a client's settings, as the config providers that come with Kafka fill them (KIP-421).

| class | placeholder | value |
|---|---|---|
| EnvVarConfigProvider | `${env:NAME}` | the environment variable |
| FileConfigProvider | `${file:PATH:KEY}` | the key in a properties file |
| DirectoryConfigProvider | `${directory:PATH:NAME}` | the content of a file in the directory |

The settings choose the names before the first colon, with `config.providers` and `config.providers.NAME.class`.
Kafka leaves a placeholder that it cannot fill, which then becomes the password. Here that is an error.

Only commands use this, on their own machine. A broker must never fill placeholders in settings that a client has sent.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from millstream.broker.config import ConfigError
from millstream.broker.text.files import TextFileError, read_text_file
from millstream.broker.text.properties import read_properties_file

_PACKAGE = "org.apache.kafka.common.config.provider."
_PLACEHOLDER = re.compile(r"\$\{([^:{}]*):(?:([^:}]*):)?([^}]*)\}")
# Without `config.providers`, other placeholders may be a part of a password.
_USUAL_NAMES = ("env", "file", "dir", "directory")


def fill_placeholders(settings: Mapping[str, str], text: str) -> str:
    """`text` with the values of the providers that `settings` declare. Raises ConfigError, which contains no value."""
    return _PLACEHOLDER.sub(partial(_value, settings), text)


def _value(settings: Mapping[str, str], placeholder: re.Match[str]) -> str:
    name, path, key = placeholder.groups("")
    prefix = f"config.providers.{name}."
    if name not in _items(settings.get("config.providers", "")):
        if name in _USUAL_NAMES or f"{prefix}class" in settings:
            raise ConfigError(f"${{{name}:...}} needs {name} in config.providers, and {prefix}class", key=None)
        return placeholder[0]
    provider = _PROVIDERS.get(settings.get(f"{prefix}class", "").strip())
    if provider is None:
        raise ConfigError(f"{prefix}class must be one of {', '.join(_PROVIDERS)}", key=None)
    parameters = {each.removeprefix(f"{prefix}param."): value for each, value in settings.items()}
    # Editors and `echo` end a file with a line break, which would become a part of a quoted password.
    return provider(parameters, path, key).rstrip("\r\n")


def _variable(parameters: Mapping[str, str], path: str, name: str) -> str:
    if path:
        raise ConfigError("the placeholder of an environment variable has only one colon, and no default", key=None)
    try:
        is_allowed = re.fullmatch(parameters.get("allowlist.pattern", ".*").strip(), name)
    except re.error as error:
        raise ConfigError(f"allowlist.pattern is not a regular expression: {error}", key=None) from None
    if not is_allowed:
        raise ConfigError(f"allowlist.pattern does not allow the environment variable {name}", key=None)
    if name not in os.environ:
        raise ConfigError(f"the environment variable {name} is not set", key=None)
    return os.environ[name]


def _property(parameters: Mapping[str, str], path: str, key: str) -> str:
    if not path:
        raise ConfigError("the placeholder of a file needs its path, a colon and a key", key=None)
    properties = read_properties_file(_allowed(parameters, Path(path)))
    if key not in properties:
        raise ConfigError(f"{path} does not contain the key {key}", key=None)
    return properties[key]


def _content(parameters: Mapping[str, str], directory: str, name: str) -> str:
    path = _allowed(parameters, Path(directory, name))
    try:
        return read_text_file(path)
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}", key=None) from None
    except TextFileError as error:
        raise ConfigError(f"{path} {error}", key=None) from None


def _allowed(parameters: Mapping[str, str], path: Path) -> str:
    allowed = _items(parameters.get("allowed.paths", ""))
    if allowed and not any(path.resolve().is_relative_to(Path(each).resolve()) for each in allowed):
        raise ConfigError(f"allowed.paths does not allow {path}", key=None)
    return str(path)


def _items(text: str) -> list[str]:
    return [item for each in text.split(",") if (item := each.strip())]


_PROVIDERS: Mapping[str, Callable[[Mapping[str, str], str, str], str]] = {
    f"{_PACKAGE}EnvVarConfigProvider": _variable,
    f"{_PACKAGE}FileConfigProvider": _property,
    f"{_PACKAGE}DirectoryConfigProvider": _content,
}
