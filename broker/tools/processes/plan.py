"""The settings of each process of `serve --processes N`, derived from the one configuration of the service.

| | process 0 | process i |
|---|---|---|
| node id | the configured one | + 1000 · i |
| ports for clients | the configured ones | + i, or the next entries with the same name in `listeners` |
| data | the data directory | `processes/i` in it |
| roles | the configured ones | broker |

A cluster of several machines configures how its nodes reach each other. A single machine does not, so its processes get
two listeners on 127.0.0.1 that nobody else needs: one for the controller, and one between the brokers. If clients have
to log in, so do the processes, with a password that is new at each start. `own_connections.py` decides this for a
machine that has a controller listener.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.config import BROKER_DEFINITIONS, BrokerConfig, ConfigError, clients_need_login
from millstream.broker.config.listeners import Listener, first_of_each_name, name_of
from millstream.broker.config.node_settings import (
    BETWEEN_PROCESSES,
    NODE_ID_STEP,
    OF_CONTROLLER,
    PROCESSES_DIRECTORY,
    PROCESSES_MAX,
    SETUP_KEYS,
)
from millstream.broker.platform.cores import usable_cores
from millstream.broker.text.hosts import host_and_port
from millstream.protocol.config_numbers import ConfigSource

NODE_ID_MAX = 2**31 - 1
LOOPBACK = "127.0.0.1"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"

_QUORUM = ("controller.quorum.voters", "controller.quorum.bootstrap.servers")
# Settings that are not copied to all processes, because each needs its own value.
_OWN = ("processes", "broker.id", "log.dir", "listeners", "advertised.listeners", *_QUORUM)
# Settings that default to 1 on a single machine, where a second replica would protect nothing.
_REPLICATION_FACTORS = (
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
)


@dataclass(frozen=True, slots=True)
class ProcessPlan:
    """The settings of one process.

    `is_leaving`: the process is no longer wanted, and runs until its partitions have moved to the others."""

    index: int
    node_id: int
    directory: str
    is_leaving: bool
    # Left out of the repr, because settings may contain passwords.
    settings: Mapping[str, str] = field(repr=False)

    def __str__(self) -> str:
        return f"process {self.index} (node {self.node_id})"


def process_count(config: BrokerConfig) -> int:
    if config.processes != "auto":
        return int(config.processes)
    return min(usable_cores(), PROCESSES_MAX)


def former_processes(config: BrokerConfig) -> list[int]:
    """The numbers of all processes that have a data directory."""
    directory = os.path.join(config.data_directory, PROCESSES_DIRECTORY)
    try:
        names = os.listdir(directory)
    except OSError:
        return []
    numbers = {int(name) for name in names if name.isascii() and name.isdigit()}
    return sorted(number for number in numbers if _is_of_a_node(f"{directory}/{number}"))


def _is_of_a_node(path: str) -> bool:
    try:
        names = os.listdir(path)
    except OSError:
        return os.path.isdir(path)  # the process reports why it cannot read its directory
    return not names or not {".lock", "meta.properties", "metadata", "journal"}.isdisjoint(names)


def plan_processes(
    config: BrokerConfig, count: int, *, former: Sequence[int] = (), controller_port: int, own_connections: bool = False
) -> list[ProcessPlan]:
    """One plan for each of `count` processes, and for the `former` ones, which are about to leave.

    `controller_port` is a free port on 127.0.0.1. With `own_connections`, the processes use it although the node has a
    controller listener. Raises ConfigError if the processes could not run together."""
    if not config.is_broker:
        raise ConfigError("processes needs process.roles with broker: a controller uses only one", key="processes")
    static = config.layers[ConfigSource.STATIC_BROKER]
    common = {key: value for key, value in static.items() if key not in _OWN}
    common["broker.machine"] = machine_of(config)
    if config.is_controller and (own_connections or not config.controller_listeners):
        common.update(_connections_within_the_machine(config, static))
        controllers = {"controller.quorum.bootstrap.servers": f"{LOOPBACK}:{controller_port}"}
        voter = f"{config.node_id}@{LOOPBACK}:{controller_port}"
        own_controllers = {"controller.quorum.voters": voter} if config.controller_quorum_voters else {}
        own_listener = f",{OF_CONTROLLER}://{LOOPBACK}:{controller_port}"
        between = f",{BETWEEN_PROCESSES}://{LOOPBACK}:0"
    else:
        own_controllers = {key: static[key] for key in _QUORUM if key in static}
        controllers = own_controllers or _own_controller(config)
        own_listener = between = ""
    addresses = _Addresses(config, static)
    plans: list[ProcessPlan] = []
    for index in [*range(count), *former]:
        node_id = config.node_id + NODE_ID_STEP * index
        settings = {**common, "node.id": str(node_id)}
        directory = config.data_directory
        if index:
            directory = os.path.join(directory, PROCESSES_DIRECTORY, str(index))
            settings |= addresses.of_process(index, is_leaving=index >= count)
            settings |= {"process.roles": "broker", **controllers, **_http_settings(config)}
            settings = without_setup(settings)
        else:
            settings |= addresses.of_first | own_controllers
            settings["listeners"] += own_listener
        settings["listeners"] += between
        settings["log.dirs"] = directory
        plans.append(ProcessPlan(index, node_id, directory, index >= count, settings))
    _check_node_ids(config, plans)
    for plan in plans:
        BrokerConfig.from_properties(plan.settings)
    return plans


def machine_of(config: BrokerConfig) -> str:
    """The `broker.machine` of all processes."""
    return config.broker_machine or f"node-{config.node_id}"


def without_setup(settings: Mapping[str, str]) -> dict[str, str]:
    """The settings without those about the set-up file (`serve --setup`).

    Only process 0 applies that file, and only at the start of the service."""
    return {key: value for key, value in settings.items() if key not in SETUP_KEYS}


def _connections_within_the_machine(config: BrokerConfig, static: Mapping[str, str]) -> dict[str, str]:
    """Settings of all processes if no other machine can join them."""
    is_secured = clients_need_login(config.authorizer_class_name, (*config.listeners, *config.controller_listeners))
    protocol = "SASL_PLAINTEXT" if is_secured else "PLAINTEXT"
    names = (BETWEEN_PROCESSES, OF_CONTROLLER)
    protocols = {**config.security_protocols, **dict.fromkeys(names, protocol)}
    settings = {
        **{name: static.get(name, "1") for name in _REPLICATION_FACTORS},
        "listener.security.protocol.map": ",".join(map(":".join, protocols.items())),
        "inter.broker.listener.name": BETWEEN_PROCESSES,
        "security.inter.broker.protocol": "PLAINTEXT",
        "controller.listener.names": ",".join([OF_CONTROLLER, *(each.name for each in config.controller_listeners)]),
    }
    if is_secured:
        # The processes log in to each other as this user. Its name is random, so it is safe to make it a super user.
        user, password = f"processes-{secrets.token_hex(8)}", secrets.token_urlsafe()
        login = f'{PLAIN_MODULE} required username="{user}" password="{password}" user_{user}="{password}";'
        for name in names:
            prefix = f"listener.name.{name.lower()}."
            settings[f"{prefix}sasl.enabled.mechanisms"] = "PLAIN"
            settings[f"{prefix}plain.sasl.jaas.config"] = login
        settings["sasl.mechanism.inter.broker.protocol"] = settings["sasl.mechanism.controller.protocol"] = "PLAIN"
        super_users = [static.get("super.users", ""), f"User:{user}"]
        settings["super.users"] = ";".join(filter(None, super_users))
    return settings


def _own_controller(config: BrokerConfig) -> dict[str, str]:
    """The setting with which the other processes find process 0, if it is the only configured controller."""
    address = config.advertised_controller_listeners[0]
    port = address.port or config.controller_listeners[0].port
    if not port:
        raise ConfigError(f"processes needs a port for {address.name} in listeners, and not 0", key="listeners")
    return {"controller.quorum.bootstrap.servers": host_and_port(address.host, port)}


def _http_settings(config: BrokerConfig) -> dict[str, str]:
    """The HTTP settings of all processes except process 0: any free port on 127.0.0.1, without TLS.

    Users connect only to the HTTP servers of process 0, which reaches the others there."""
    settings: dict[str, str] = {}
    if config.admin_port >= 0:
        settings |= {"admin.host": LOOPBACK, "admin.port": "0", "admin.ssl.enable": "false"}
    if config.schema_registry_enable:
        settings |= {
            "schema.registry.host": LOOPBACK,
            "schema.registry.port": "0",
            "schema.registry.ssl.enable": "false",
        }
    if config.test_control_port >= 0:
        shared = config.test_control_directory or os.path.join(config.data_directory, "test-control")
        settings |= {"test.control.port": "0", "test.control.directory": shared}
    return settings


def _check_node_ids(config: BrokerConfig, plans: Sequence[ProcessPlan]) -> None:
    voters = {voter.node_id for voter in config.controller_quorum_voters}
    for plan in plans[1:]:
        if plan.node_id > NODE_ID_MAX or plan.node_id in voters:
            ids = ", ".join(str(each.node_id) for each in plans)
            problem = "is in controller.quorum.voters" if plan.node_id in voters else "is too high"
            raise ConfigError(
                f"{len(plans)} processes need the node ids {ids}, but {plan.node_id} {problem}: choose another node.id",
                key="node.id",
            )


class _Addresses:
    """The listeners of each process, and what clients connect to."""

    def __init__(self, config: BrokerConfig, static: Mapping[str, str]) -> None:
        self._config = config
        bound = _entries(static.get("listeners") or BROKER_DEFINITIONS["listeners"].default or "")
        advertised = _entries(static.get("advertised.listeners", ""))
        self.of_first = {"listeners": ",".join(first_of_each_name(bound))}
        if advertised:
            self.of_first["advertised.listeners"] = ",".join(first_of_each_name(advertised))
        self._bound = {listener: _named(bound, listener.name) for listener in config.listeners}
        self._advertised = {listener: _named(advertised, listener.name) for listener in config.listeners}
        self._used = dict(self._fixed_ports())

    def _fixed_ports(self) -> Iterator[tuple[int, str]]:
        config = self._config
        for listener in (*config.controller_listeners, *config.listeners):
            yield listener.port, str(listener)
        yield config.admin_port, f"admin.port={config.admin_port}"
        yield config.test_control_port, f"test.control.port={config.test_control_port}"
        if config.schema_registry_enable:
            yield config.schema_registry_port, f"schema.registry.port={config.schema_registry_port}"

    def of_process(self, index: int, *, is_leaving: bool) -> dict[str, str]:
        """The listener settings of one process.

        Raises ConfigError if another listener has a port that a process needs. A process that is leaving the
        cluster gets any free port instead."""
        bound, advertised = [], []
        for listener, entries in self._bound.items():
            if 1 < len(entries) <= index and not is_leaving:
                raise ConfigError(
                    f"listeners has {len(entries)} addresses for {listener.name}, but none for process {index}: name "
                    "one, or one for each process",
                    key="listeners",
                )
            address, port = self._bound_address(entries, index)
            if (other := self._used.get(port)) and port:
                if not is_leaving:
                    raise _same_port(listener, index, port, other)
                port = 0
            self._used[port] = f"{listener.name} of process {index}"
            bound.append(f"{address}:{port}")
            if named := self._advertised[listener]:
                address, outside = _address(named[index if index < len(named) else 0])
                if index >= len(named) and outside:
                    # Shift the advertised port by as much as the bound port, so that a range of ports can be forwarded.
                    outside = outside + port - listener.port if port else 0
                advertised.append(f"{address}:{outside}")
        settings = {"listeners": ",".join(bound)}
        return settings | {"advertised.listeners": ",".join(advertised)} if advertised else settings

    def _bound_address(self, entries: Sequence[str], index: int) -> tuple[str, int]:
        if index < len(entries):
            return _address(entries[index])
        address, port = _address(entries[0])
        if len(entries) > 1:
            return address, 0
        return address, port and port + index


def _entries(text: str) -> list[str]:
    return [entry for each in text.split(",") if (entry := each.strip())]


def _named(entries: Sequence[str], name: str) -> list[str]:
    return [entry for entry in entries if name_of(entry) == name]


def _address(entry: str) -> tuple[str, int]:
    """For example `PLAINTEXT://0.0.0.0` and 9092."""
    address, _, port = entry.rpartition(":")
    return address, int(port)


def _same_port(listener: Listener, index: int, port: int, other: str) -> ConfigError:
    free = f"{listener},{listener.name}://{host_and_port(listener.host, port + 1)}"
    return ConfigError(
        f"process {index} would listen for {listener.name} on port {port}, which {other} has. Choose another port, or "
        f"name the address of each process, for example listeners={free}",
        key="listeners",
    )
