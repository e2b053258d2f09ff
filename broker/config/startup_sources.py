"""Configuration sources: properties file, environment variables and command line. Later ones override earlier ones.

The environment uses the convention of Kafka's container images: `KAFKA_` and the key in capitals, with `_` for `.`,
`__` for `_` and `___` for `-`. Bitnami's prefix `KAFKA_CFG_` works, too. As with these images, the environment may
set `advertised.listeners` without `listeners`, and values have the escapes of a properties file.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from millstream.broker.config.broker_config import BROKER_DEFINITIONS, BrokerConfig
from millstream.broker.config.definition import ConfigError, nearest_name
from millstream.broker.config.kafka_compat_settings import is_kafka_only, kafka_only_names
from millstream.broker.config.listener_security import LISTENER_PREFIX
from millstream.broker.config.listeners import on_every_interface, with_port
from millstream.broker.config.properties import read_properties_file, unescape_variable
from millstream.broker.config.tiering_settings import STORE_PREFIX

_PREFIX = "KAFKA_"
_BITNAMI_PREFIX = "KAFKA_CFG_"

# A variable at least this similar to a setting's name is a typing error and refused. Others are ignored:
# KAFKA_HEAP_OPTS, or the variables that Kubernetes creates for a service named kafka.
_TYPO_SIMILARITY = 0.85

# Prefixes of keys that are meant for other programs. Their variables are ignored, even if they resemble a setting.
_OF_OTHERS = ("confluent.", "schema.registry.url")

_LISTENER_KEYS = ("listeners", "advertised.listeners")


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
    merged: dict[str, str] = {}
    warnings: list[str] = []
    sources: dict[str, str] = {}
    if config_file is not None:
        merged.update(read_properties_file(config_file, warnings))
        if not merged:
            warnings.append(f"the configuration file {config_file} has no settings")
        sources = dict.fromkeys(merged, f"the configuration file {config_file}")
    if environ:
        variables, ignored = variables_by_key(environ)
        merged.update({key: unescape_variable(environ[variable]) for key, variable in variables.items()})
        sources |= {key: f"the environment variable {variable}" for key, variable in variables.items()}
        for key, variable in variables.items():
            other = variable_of_key(key)
            if environ.get(other, environ[variable]) != environ[variable]:
                warnings.append(f"{variable} and {other} have different values: {variable} is used")
        if ignored:
            warnings.append(
                f"environment variables that do not name a broker setting are ignored: {', '.join(ignored)}"
            )
    from_arguments = settings_from_arguments(settings, warnings)
    merged.update(from_arguments)
    sources |= dict.fromkeys(from_arguments, "")  # The user has just typed it, so errors need not name the source.
    if "listeners" not in merged and sources.get("advertised.listeners", "").startswith("the environment variable"):
        merged["listeners"] = on_every_interface(merged["advertised.listeners"])
        sources["listeners"] = sources["advertised.listeners"]
    if port is not None:
        merged["listeners"] = with_port(merged.get("listeners") or BROKER_DEFINITIONS["listeners"].default or "", port)
    try:
        config = BrokerConfig.from_properties(merged)
    except ConfigError as error:
        raise _with_source(error, sources) from None
    return config.with_warnings(warnings) if warnings else config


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
    ignored = []
    for variable in sorted(environ, key=lambda name: (name.startswith(_BITNAMI_PREFIX), name)):
        if not variable.startswith(_PREFIX):
            continue
        key = key_of_variable(variable)
        if key in _LISTENER_KEYS and not environ[variable].strip():
            continue
        if key in BROKER_DEFINITIONS or is_kafka_only(key) or key.startswith((LISTENER_PREFIX, STORE_PREFIX)):
            variables[key] = variable
        elif key.startswith(_OF_OTHERS):
            ignored.append(variable)
        elif (nearest := nearest_name(key, _all_names(), min_similarity=_TYPO_SIMILARITY)) is not None:
            prefix = _BITNAMI_PREFIX if variable.startswith(_BITNAMI_PREFIX) else _PREFIX
            raise ConfigError(
                f"the environment variable {variable} would set {key}, which is not a broker setting; did you "
                f"mean {variable_of_key(nearest, prefix)} ({nearest})?",
                key=key,
            )
        else:
            ignored.append(variable)
    return variables, ignored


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
