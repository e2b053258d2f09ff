"""Configuration sources: properties file, environment variables and command line. Later ones override earlier ones.

The environment uses the convention of Kafka's container images: `KAFKA_` and the key in capitals, with `_` for `.`,
`__` for `_` and `___` for `-`. Bitnami's prefix `KAFKA_CFG_` works, too. As with these images, the environment may
set `advertised.listeners` without `listeners`, and values have the escapes of a properties file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from millstream.broker.config.broker_config import (
    BROKER_DEFINITIONS,
    OF_OTHERS,
    BrokerConfig,
    is_setting,
    unknown_settings,
)
from millstream.broker.config.definition import nearest_name
from millstream.broker.config.kafka_compat_settings import kafka_only_names
from millstream.broker.config.listeners import on_every_interface, with_port
from millstream.broker.config.zookeeper import ZOOKEEPER_CONNECT, refuse_missing_brokers
from millstream.broker.text.config_errors import ConfigError, ConfigErrors
from millstream.broker.text.properties import read_properties_file, unescape_variable

_PREFIX = "KAFKA_"
_BITNAMI_PREFIX = "KAFKA_CFG_"

# A variable at least this similar to a setting's name is a typing error and refused. Others are ignored:
# KAFKA_HEAP_OPTS, or the variables that Kubernetes creates for a service named kafka.
_TYPO_SIMILARITY = 0.85

_LISTENER_KEYS = ("listeners", "advertised.listeners")

# Words in the names of settings that concern security or durability. Even the image refuses a typing error in these.
_SECURITY = re.compile(
    r"ssl|sasl|secur|auth|acl|super\.user|principal|token|password|policy|^max\.connection|^listeners$|^admin\."
    r"|^schema\.registry\."
)
_DURABILITY = re.compile(
    r"flush|journal|unclean|log\.dir|retention|compaction|^remote\.|^delete\.topic|quorum|process\.roles|rack|machine"
)
_REPLICA_COUNT = re.compile(r"replication\.factor|insync|min\.isr")

_VARIABLE_SOURCE = "the environment variable "


@dataclass(frozen=True, slots=True)
class GivenSettings:
    """The settings of all sources, merged but not yet validated.

    `sources` describes the origin of each key for error messages. It is empty for the command line, because the user
    has just typed that. Defaults have no entry."""

    values: Mapping[str, str] = field(repr=False)
    sources: Mapping[str, str]
    warnings: Sequence[str]

    def is_argument(self, key: str) -> bool:
        return self.sources.get(key) == ""

    def variable_of(self, key: str) -> str:
        """The environment variable from which the value comes. Empty for other sources."""
        source = self.sources.get(key, "")
        return source.removeprefix(_VARIABLE_SOURCE) if source.startswith(_VARIABLE_SOURCE) else ""

    def with_defaults(self, defaults: Mapping[str, str]) -> GivenSettings:
        return replace(self, values={**defaults, **self.values})

    def without(self, *keys: str) -> GivenSettings:
        return replace(self, values={key: value for key, value in self.values.items() if key not in keys})

    def to_config(self, port: int | None = None) -> BrokerConfig:
        """Validate the settings. `port` and the errors are those of `load_config`."""
        if unknown := unknown_settings(self.values):
            raise ConfigErrors([_with_source(error, self.sources) for error in unknown])
        values = dict(self.values)
        if port is not None:
            listeners = values.get("listeners") or BROKER_DEFINITIONS["listeners"].default or ""
            values["listeners"] = with_port(listeners, port)
        try:
            config = BrokerConfig.from_properties(values)
        except ConfigError as error:
            raise _with_source(error, self.sources) from None
        refuse_missing_brokers(config, values, self._spelled)
        return config.with_warnings(self.warnings) if self.warnings else config

    def _spelled(self, key: str) -> str:
        """The name with which the user sets `key` beside zookeeper.connect: as a variable, or as it is."""
        model = self.variable_of(key) or self.variable_of(ZOOKEEPER_CONNECT)
        return variable_of_key(key, _prefix_of(model)) if model else key


def load_config(
    *,
    config_file: str | None = None,
    environ: Mapping[str, str] | None = None,
    settings: Sequence[str] = (),
    port: int | None = None,
) -> BrokerConfig:
    """Load the broker's config from a properties file, environment variables and `key=value` arguments.

    `port` replaces the port in `listeners`, which must then have only one listener.

    Raises ConfigError, which names the source of the invalid setting.
    """
    return read_settings(config_file, environ or {}, settings).to_config(port)


def read_settings(
    config_file: str | None,
    environ: Mapping[str, str],
    settings: Sequence[str],
    read_file: Callable[[str, list[str]], Mapping[str, str]] = read_properties_file,
) -> GivenSettings:
    """Merge the sources. Raises ConfigError if one cannot be read."""
    merged: dict[str, str] = {}
    warnings: list[str] = []
    sources: dict[str, str] = {}
    if config_file is not None:
        merged.update(read_file(config_file, warnings))
        if not merged:
            warnings.append(f"the configuration file {config_file} has no settings")
        sources = dict.fromkeys(merged, f"the configuration file {config_file}")
    if environ:
        variables, ignored = variables_by_key(environ)
        merged.update({key: unescape_variable(environ[variable]) for key, variable in variables.items()})
        sources |= {key: _VARIABLE_SOURCE + variable for key, variable in variables.items()}
        for key, variable in variables.items():
            other = variable_of_key(key)
            if environ.get(other, environ[variable]) != environ[variable]:
                warnings.append(f"{variable} and {other} have different values: {variable} is used")
        if ignored:
            warnings.append(
                f"environment variables that do not name a broker setting are ignored: {', '.join(ignored)}"
            )
    from_arguments = settings_from_arguments(settings, warnings)
    _refuse_directory_beside_unit(merged, sources, from_arguments.get("log.dirs"), environ.get("STATE_DIRECTORY"))
    merged.update(from_arguments)
    sources |= dict.fromkeys(from_arguments, "")
    if "listeners" not in merged and sources.get("advertised.listeners", "").startswith(_VARIABLE_SOURCE):
        merged["listeners"] = on_every_interface(merged["advertised.listeners"])
        sources["listeners"] = sources["advertised.listeners"]
    return GivenSettings(merged, sources, warnings)


def _refuse_directory_beside_unit(
    values: Mapping[str, str], sources: Mapping[str, str], argument: str | None, state_directory: str | None
) -> None:
    """Raises ConfigError if systemd's unit overrides the data directory that the user has configured.

    The records would fill another disk. The configured directory cannot win, because the unit's may have data."""
    key = "log.dirs" if values.get("log.dirs") else "log.dir"
    if not (argument and state_directory and values.get(key, "").strip()):
        return
    if os.path.realpath(argument) == os.path.realpath(state_directory) != os.path.realpath(values[key].strip()):
        raise ConfigError(
            f"{sources[key]}: {key}={values[key]} would be ignored, because the systemd unit keeps the data in "
            f"{argument}. Remove the setting. To use another disk, mount it as in docs/operations/systemd.md",
            key=key,
        )


def _with_source(error: ConfigError, sources: Mapping[str, str]) -> ConfigError:
    """`error`, preceded by the source of its setting, if the source is a file or an environment variable."""
    source = sources.get(error.key or "")
    return ConfigError(f"{source}: {error}", key=error.key) if source else error


def variables_by_key(environ: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Map each configured key to its environment variable. Also returns the variables that are ignored.

    If both `KAFKA_` and `KAFKA_CFG_` set a key, `KAFKA_CFG_` wins, as in Bitnami's images. An empty list of listeners
    counts as not set, because compose files pass on variables without a value.
    """
    variables: dict[str, str] = {}
    ignored, typos = [], []
    for variable in sorted(environ, key=lambda name: (name.startswith(_BITNAMI_PREFIX), name)):
        if not variable.startswith(_PREFIX):
            continue
        key = key_of_variable(variable)
        if key in _LISTENER_KEYS and not environ[variable].strip():
            continue
        if is_setting(key):
            variables[key] = variable
        elif intended := _intended_key(variable):
            typos.append(ConfigError(_describe_typo(variable, intended), key=key))
        else:
            ignored.append(variable)
    if typos:
        raise ConfigErrors(typos)
    return variables, ignored


def without_harmless_typos(environ: Mapping[str, str], warnings: list[str]) -> dict[str, str]:
    """Remove the misspelled variables that concern neither security nor durability, with a warning for each.

    Kafka ignores unknown settings, so compose files that work with Kafka often contain some."""
    remaining = dict(environ)
    for variable, value in sorted(environ.items()):
        intended = _intended_key(variable)
        if intended and not may_protect(intended, value) and not may_protect(key_of_variable(variable), value):
            warnings.append(f"{_describe_typo(variable, intended)} The variable is ignored, as in Kafka")
            del remaining[variable]
    return remaining


def _intended_key(variable: str) -> str | None:
    """The setting whose name the variable misspells, if any."""
    key = key_of_variable(variable)
    if not variable.startswith(_PREFIX) or is_setting(key) or key.startswith(OF_OTHERS):
        return None
    return nearest_name(key, _all_names(), min_similarity=_TYPO_SIMILARITY)


def may_protect(key: str, value: str) -> bool:
    """Whether a setting concerns security or durability."""
    if _REPLICA_COUNT.search(key):
        return value.strip() != "1"  # no default is less durable than one replica
    if "listener" in key and re.search("SSL|SASL", value, re.IGNORECASE):
        return True
    return any(words.search(key) for words in (_SECURITY, _DURABILITY))


def _describe_typo(variable: str, intended: str) -> str:
    return (
        f"the environment variable {variable} would set {key_of_variable(variable)}, which is not a broker setting; "
        f"did you mean {variable_of_key(intended, _prefix_of(variable))} ({intended})?"
    )


def _prefix_of(variable: str) -> str:
    return _BITNAMI_PREFIX if variable.startswith(_BITNAMI_PREFIX) else _PREFIX


def settings_from_arguments(arguments: Sequence[str], warnings: list[str]) -> dict[str, str]:
    settings: dict[str, str] = {}
    for argument in arguments:
        key, separator, value = argument.partition("=")
        if not separator or not key.strip():
            sentence = f"--set {argument} is not valid: it must be key=value, such as num.partitions=8"
            raise ConfigError(sentence, key=None)
        key, value = key.strip(), value.strip()
        if settings.get(key, value) != value:
            warnings.append(f"{key} is set twice on the command line: the last value is used")
        settings[key] = value
    return settings


def key_of_variable(variable: str) -> str:
    """`KAFKA_LOG_RETENTION_MS` and `KAFKA_CFG_LOG_RETENTION_MS` → `log.retention.ms`."""
    name = variable.removeprefix(_BITNAMI_PREFIX).removeprefix(_PREFIX).lower()
    return name.replace("___", "-").replace("__", "\0").replace("_", ".").replace("\0", "_")


def variable_of_key(key: str, prefix: str = _PREFIX) -> str:
    """`log.retention.ms` → `KAFKA_LOG_RETENTION_MS`."""
    return prefix + key.replace("_", "__").replace("-", "___").replace(".", "_").upper()


def _all_names() -> list[str]:
    return [*BROKER_DEFINITIONS, *kafka_only_names()]
