"""The configuration of a broker in the Docker image. All defaults of the image are decided here.

The first of these sources that has a setting counts:

1. the command line
2. variables that name a setting
3. the configuration file, which may be a mounted `server.properties` or the image's own (properties.py)
4. the special variables of other Kafka images (image_environment.py)
5. the image's defaults for the listeners, the admin port and the data directory

The exception is a data directory that is already in use or on a volume (volumes.py). The image's scripts set
MILLSTREAM_IMAGE, which makes `serve` and `storage format` use this module.

Without `listeners`, the node listens on the advertised ports. But if a file advertises only PLAINTEXT, it listens on
9092, as Kafka does. KAFKA_ADVERTISED_HOST_NAME and KAFKA_ADVERTISED_PORT give the address of the default listener.

A container opens its ports on all interfaces, because its runtime decides which of them are published. It advertises
127.0.0.1, because `localhost` can also be ::1, where a port that is published on 127.0.0.1 does not answer.

With the host's network, nothing would protect the ports. So unless the container is proven to have a network of its
own, the console and the listeners that advertise a loopback address stay on loopback.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from millstream.broker.cluster import was_used, write_first_cluster_id, write_first_users
from millstream.broker.config import BROKER_DEFINITIONS, BrokerConfig, ConfigError, clients_need_login
from millstream.broker.config.broker_config import default_text
from millstream.broker.config.image_environment import cluster_id_of, settings_of_image, without_own_variables
from millstream.broker.config.listener_security import LISTENER_PREFIX
from millstream.broker.config.listeners import name_of, on_every_interface
from millstream.broker.config.startup_sources import GivenSettings, may_protect, without_harmless_typos
from millstream.broker.config.zookeeper import ZOOKEEPER_CONNECT
from millstream.broker.security import SCRAM_MECHANISMS
from millstream.broker.text.hosts import host_and_port, is_loopback, is_unspecified, parse_host
from millstream.broker.tools.cli.health import DEFAULT_PORT, PORT_FILE
from millstream.broker.tools.cli.image.properties import own_settings_in, read_image_settings
from millstream.broker.tools.cli.image.volumes import Volumes
from millstream.wal import OsFilesystem

_MOUNTED_FILES = ("mnt/shared/config/server.properties", "bitnami/kafka/config/server.properties")
# Kafka's installations have a server.properties in these directories. It is read only if the command names it.
_OTHER_CONFIG_DIRECTORIES = (
    "opt/bitnami/kafka/config",
    "opt/kafka/config",
    "opt/kafka/config/kraft",
    "etc/kafka",
    "etc/kafka/kraft",
    "etc/kafka/docker",
)
_INIT_SCRIPTS = "docker-entrypoint-initdb.d"  # of Bitnami's image
_DIRECTORY_VARIABLES = ("KAFKA_LOG_DIRS", "KAFKA_LOG_DIR", "KAFKA_CFG_LOG_DIRS", "KAFKA_CFG_LOG_DIR")
_OPEN_CONSOLE = {"admin.host": "0.0.0.0", "admin.console.remote.enable": "true"}
_NETWORK_SETTINGS = "proc/sys/net/core"
# Linux has this setting only in a machine's own network namespace.
_ONLY_IN_A_MACHINE = "netdev_max_backlog"
# Words of the kernel's command line in a virtual machine for one container: of Apple's runtime, and of Kata's agent.
_MACHINE_OF_CONTAINER = re.compile(r"init=/sbin/vminitd|systemd\.unit=kata-containers\.target|agent\.\S+")
_ON_LOOPBACK = (
    "this container may share the network of its host, so it stays on loopback where it advertises a loopback address. "
    "To accept other machines, set KAFKA_LISTENERS={}, and KAFKA_ADVERTISED_LISTENERS to an address that they can "
    "reach. To open the console, set KAFKA_ADMIN_HOST=0.0.0.0 and KAFKA_ADMIN_CONSOLE_REMOTE_ENABLE=true"
)
_RETENTION_UNITS_MS = {"log.retention.ms": 1, "log.retention.minutes": 60_000, "log.retention.hours": 3_600_000}
# volumes.py checks the directory. Without the others, the node flushes each write and keeps at least as much.
_NO_PROTECTION = re.compile(r"log\.dirs?|process\.roles|log\.flush\..*|log\.retention\.(bytes|check\..*)")
_SECURE_LISTENER = re.compile("SSL|SASL", re.IGNORECASE)
# An entry such as SSL:SSL, which Kafka's sample files have for every protocol.
_OWN_PROTOCOL = re.compile(r"\b(\w+):\1\b")
_KAFKA_PORT = 9092
_KAFKA_LISTENER = f"PLAINTEXT://0.0.0.0:{_KAFKA_PORT}"
_ONLY_PLAINTEXT = re.compile(r"\s*PLAINTEXT://[^,]*", re.IGNORECASE)
_DEFAULT_LISTENER = re.compile(rf"(^|,)\s*PLAINTEXT://(0\.0\.0\.0|\[::])?:{_KAFKA_PORT}\b", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class ImageStart:
    """The configuration of the container's node, and the id and SCRAM users that a new cluster gets."""

    config: BrokerConfig
    cluster_id: str
    passwords: Mapping[str, str] = field(repr=False)
    root: Path

    def prepare(self) -> BrokerConfig:
        """Write the files that the node and the health check need. Returns `config` with any further warning."""
        directory, port = self.config.data_directory, self.config.admin_port
        if (self.cluster_id or self.passwords) and not was_used(directory):
            if self.cluster_id:
                write_first_cluster_id(OsFilesystem(), directory, self.cluster_id)
            if self.passwords:
                write_first_users(OsFilesystem(), directory, self.passwords, list(SCRAM_MECHANISMS))
        try:
            (self.root / PORT_FILE.lstrip("/")).write_text(str(port), encoding="ascii")
        except OSError:  # the container's filesystem is read-only
            if port > 0 and port != DEFAULT_PORT:
                return self.config.with_warnings([f"the container's health check needs KAFKA_ADMIN_PORT={port}"])
        return self.config


def plan_start(
    *,
    config_file: str | None = None,
    environ: Mapping[str, str],
    settings: Sequence[str] = (),
    port: int | None = None,
    root: Path = Path("/"),
) -> ImageStart:
    """Like `load_config`, with the image's defaults. May claim a volume. Raises ConfigError and ClientError."""
    warnings: list[str] = []
    variables = _users_variables(environ, warnings)
    given = read_image_settings(config_file or _mounted_file(root), variables, settings)
    derived = settings_of_image(environ, given.values)
    is_isolated = has_own_network(root)
    # `listeners` has the source of the variable for advertised.listeners if it is derived from that.
    is_listening_chosen = "listeners" in given.values and "ADVERTISED" not in given.variable_of("listeners")
    defaults = {"admin.port": str(DEFAULT_PORT), **_default_listeners(given, warnings)}
    volumes = Volumes(root, config_file)
    given = given.with_defaults(defaults | derived.settings)
    if not is_isolated and not is_listening_chosen:
        given = _without_needless_interfaces(given, warnings)
    if variables.keys().isdisjoint(_DIRECTORY_VARIABLES) and not given.is_argument("log.dirs"):
        configured = given.values.get("log.dirs") or given.values.get("log.dir", "")
        node_id = given.values.get("node.id") or given.values.get("broker.id") or "1"
        directory = volumes.choose_directory(configured.strip(), node_id.strip(), warnings)
        given = given.without("log.dirs").with_defaults({"log.dirs": directory})
    if "advertised.listeners" in defaults:
        given = given.without("advertised.host.name", "advertised.port")  # the default contains them
    config = given.to_config(port)
    if is_isolated and _is_open_to_everybody(config) and given.values.keys().isdisjoint(_OPEN_CONSOLE):
        config = given.with_defaults(_OPEN_CONSOLE).to_config(port)
    warnings += volumes.check_unused(config.data_directory) + _check_unread_files(root, given, config_file)
    _refuse_init_scripts(root / _INIT_SCRIPTS, config)
    return ImageStart(config.with_warnings(warnings), cluster_id_of(environ), derived.scram_users, root)


def has_own_network(root: Path = Path("/")) -> bool:
    """Whether the container is proven to have a network namespace, or a virtual machine, for itself."""
    try:
        if _ONLY_IN_A_MACHINE not in os.listdir(root / _NETWORK_SETTINGS):
            return True
        kernel_words = (root / "proc/cmdline").read_text(encoding="latin-1").split()
    except OSError:
        return False
    return any(map(_MACHINE_OF_CONTAINER.fullmatch, kernel_words))


def _users_variables(environ: Mapping[str, str], warnings: list[str]) -> dict[str, str]:
    """The variables with which the user sets a setting."""
    # Compose files pass on variables without a value. The Dockerfile sets the admin port for a plain `serve`.
    unset = dict.fromkeys(_DIRECTORY_VARIABLES, "") | {"KAFKA_ADMIN_PORT": str(DEFAULT_PORT)}
    variables = {name: value for name, value in without_own_variables(environ).items() if unset.get(name) != value}
    return without_harmless_typos(variables, warnings)


def _mounted_file(root: Path) -> str | None:
    return next((str(root / name) for name in _MOUNTED_FILES if os.path.isfile(root / name)), None)


def _check_unread_files(root: Path, given: GivenSettings, named_file: str | None) -> list[str]:
    """A warning for each server.properties that has settings, but is not read.

    Raises ConfigError if the node would be less secure or durable without one of them. If the command names another
    file, Kafka would not read this one either."""
    warnings = []
    for file in (root / directory / "server.properties" for directory in _OTHER_CONFIG_DIRECTORIES):
        unread = {key: text for key, text in own_settings_in(str(file)).items() if key not in given.sources}
        advice = f"{file} is not read. To use it, mount it on {root / _MOUNTED_FILES[0]}"
        for key, text in unread.items():
            if named_file is None and _protects(key, text):
                raise ConfigError(f"{advice}. Otherwise remove it, because it sets {key}", key=key)
        if unread:
            warnings.append(advice)
    return warnings


def _protects(key: str, text: str) -> bool:
    """Whether this value is more secure or durable than the default."""
    if key not in BROKER_DEFINITIONS:
        return key.startswith(LISTENER_PREFIX) and may_protect(key, text)
    if key in _RETENTION_UNITS_MS:
        default_ms = int(default_text("log.retention.hours") or 0) * _RETENTION_UNITS_MS["log.retention.hours"]
        return not text.isdecimal() or int(text) * _RETENTION_UNITS_MS[key] > default_ms
    if key.startswith("controller.quorum."):
        return "," in text
    if key.endswith(("listeners", "protocol.map")):
        return _SECURE_LISTENER.search(_OWN_PROTOCOL.sub("", text)) is not None
    return not _NO_PROTECTION.fullmatch(key) and text != default_text(key) and may_protect(key, text)


def _refuse_init_scripts(directory: Path, config: BrokerConfig) -> None:
    """Bitnami's image runs them at the first start. Without them, topics would lack their settings and ACLs."""
    if any(directory.glob("*.sh")) and not was_used(config.data_directory):
        raise ConfigError(
            f"this image does not run the scripts in {directory}, so remove them. Create topics and users with a "
            "set-up file (docs/guides/setup-file.md), or run the scripts in another service when this one is healthy",
            key=None,
        )


def _without_needless_interfaces(given: GivenSettings, warnings: list[str]) -> GivenSettings:
    """Bind each listener that advertises a loopback address to that address, instead of all interfaces."""
    listeners = given.values["listeners"]
    for entry in given.values.get("advertised.listeners", "").split(","):
        place = entry.strip().rpartition(":")[0]
        if is_loopback(parse_host(place.partition("://")[2])):
            everywhere = rf"(?<![\w-]){re.escape(name_of(entry))}://0\.0\.0\.0"
            listeners = re.sub(everywhere, place, listeners, flags=re.IGNORECASE)
    if listeners != given.values["listeners"]:
        warnings.append(_ON_LOOPBACK.format(given.values["listeners"]))
    return given.without("listeners").with_defaults({"listeners": listeners})


def _default_listeners(given: GivenSettings, warnings: list[str]) -> dict[str, str]:
    """The node listens on all interfaces. Unless the user gives an address, clients connect to 127.0.0.1:9092."""
    values = given.values
    if advertised := values.get("advertised.listeners"):
        # A variable has already set `listeners`. Otherwise Kafka's default applies, if it has the advertised name.
        fits_default = _ONLY_PLAINTEXT.fullmatch(advertised)
        return {"listeners": _KAFKA_LISTENER if fits_default else on_every_interface(advertised)}
    if "listeners" in values and (given.variable_of("listeners") or not _DEFAULT_LISTENER.search(values["listeners"])):
        return {}
    # Compose files for Kafka 2 give the address in two settings.
    host = parse_host(values.get("advertised.host.name", "").strip())
    port = values.get("advertised.port", "").strip()
    if not host or is_unspecified(host):
        host = "127.0.0.1"
        if ZOOKEEPER_CONNECT in values or "listeners" in values:
            warnings.append(
                "advertised.listeners is not set, so clients are sent to 127.0.0.1. For clients in other containers, "
                f"set KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://NAME-OF-THIS-SERVICE:{_KAFKA_PORT}"
            )
    address = host_and_port(host, int(port) if port.isdecimal() else _KAFKA_PORT)
    return {"listeners": _KAFKA_LISTENER, "advertised.listeners": f"PLAINTEXT://{address}"}


def _is_open_to_everybody(config: BrokerConfig) -> bool:
    """If so, a public console adds no rights: any client can already read and write everything."""
    is_public = any(listener.is_wildcard for listener in config.listeners)
    return is_public and not clients_need_login(config.authorizer_class_name, config.listeners)
