"""The configuration of one broker: typed, validated and immutable.

`BrokerConfig.from_properties({"num.partitions": "8"})` returns an object with one attribute per setting. An attribute
has the setting's name with `_` in place of `.`. The static configuration (file, environment, command line) and the
dynamic changes are kept as layers, so that DescribeConfigs can report the source of each value.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from millstream.broker.config.cluster_settings import ClusterSettings, ReplicationSettings, parse_servers, parse_voters
from millstream.broker.config.controller_listeners import check_further_listeners
from millstream.broker.config.definition import Definition, UpdateMode, Value, definitions_of, render, unknown_name
from millstream.broker.config.group_settings import (
    GroupSettings,
    ShareGroupSettings,
    SharingSettings,
    StreamsGroupSettings,
)
from millstream.broker.config.kafka_compat_settings import (
    IGNORE_UNSUPPORTED,
    INERT_DEFINITIONS,
    PROTECTIONS,
    UNSUPPORTED,
    check_kafka_only,
    is_kafka_only,
    kafka_only_names,
    translated_limits,
)
from millstream.broker.config.listener_security import (
    LISTENER_PREFIX,
    ListenerSecurity,
    check_listener_keys,
    check_logins,
    check_protections,
    security_of,
    warn_of_ignored_settings,
    warn_of_open_listeners,
    warn_of_repeated_options,
    warn_of_unlisted_suites,
    without_listener,
)
from millstream.broker.config.listeners import (
    Listener,
    advertise,
    first_of_each_name,
    parse_listeners,
    parse_protocol_map,
    require_distinct_ports,
)
from millstream.broker.config.log_settings import (
    RetentionSettings,
    SegmentSettings,
    StorageSettings,
    TopicDefaultSettings,
)
from millstream.broker.config.node_settings import (
    NodeSettings,
    SchemaRegistrySettings,
    TelemetrySettings,
    check_schema_registry,
)
from millstream.broker.config.security_settings import (
    OLDER_AUTHORIZERS,
    STANDARD_AUTHORIZER,
    AuthorizationSettings,
    DelegationTokenSettings,
    SecuritySettings,
    check_authorizer,
    parse_super_users,
)
from millstream.broker.config.tiering_settings import STORE_PREFIX, TieringSettings, check_tiering, store_options
from millstream.broker.config.transaction_settings import TransactionSettings
from millstream.broker.text.config_errors import ConfigError, ConfigErrors
from millstream.broker.text.hosts import is_loopback, parse_host, resolver_name
from millstream.protocol.config_numbers import ConfigSource

Layers = Mapping[ConfigSource, Mapping[str, str]]

MIN_ISR = "min.insync.replicas"
# Prefixes of keys that are meant for other programs. They are ignored, even if they resemble a setting.
OF_OTHERS = ("confluent.", "kafka.rest.", "schema.registry.url")


@dataclass(frozen=True, kw_only=True)
class BrokerConfig(
    TieringSettings,
    TelemetrySettings,
    SchemaRegistrySettings,
    SharingSettings,
    TransactionSettings,
    StreamsGroupSettings,
    ShareGroupSettings,
    GroupSettings,
    RetentionSettings,
    SegmentSettings,
    TopicDefaultSettings,
    StorageSettings,
    AuthorizationSettings,
    DelegationTokenSettings,
    SecuritySettings,
    ClusterSettings,
    ReplicationSettings,
    NodeSettings,
):
    """The settings of one broker, each as an attribute.

    `layers` holds the configured text by source. `warnings` are messages for the operator.
    `listeners` are the client listeners. `controller_listeners` are those named in controller.listener.names, in its
    order. `security_protocols`: by listener name."""

    layers: Layers = field(repr=False)
    warnings: tuple[str, ...]
    controller_listeners: tuple[Listener, ...] = ()
    advertised_controller_listeners: tuple[Listener, ...] = ()
    security_protocols: Mapping[str, str] = field(default_factory=dict)

    def __hash__(self) -> int:
        """Lets a config be the key of a cache. It uses only the node id, because some fields are not hashable."""
        return hash(self.node_id)

    @classmethod
    def from_properties(cls, properties: Mapping[str, str]) -> BrokerConfig:
        """Parse and validate static settings.

        Raises ConfigError for an unknown key, or an invalid or unsupported value.
        """
        if unknown := unknown_settings(properties):
            raise ConfigErrors(unknown)
        static, kafka_only, of_others = {}, {}, []
        ignorable = UNSUPPORTED.keys() & map(str.strip, properties.get(IGNORE_UNSUPPORTED, "").split(","))
        ignored = [key for key in properties if without_listener(key) in ignorable]
        properties = {key: text for key, text in properties.items() if key not in ignored}
        for key, text in properties.items():
            if key in BROKER_DEFINITIONS or key.startswith((LISTENER_PREFIX, STORE_PREFIX)):
                static[key] = text
            elif is_kafka_only(key):
                kafka_only[key] = text
            else:
                of_others.append(key)
        if static.get("authorizer.class.name", "").strip() in OLDER_AUTHORIZERS:
            static["authorizer.class.name"] = STANDARD_AUTHORIZER
        warnings = check_kafka_only(kafka_only, static)
        if of_others:
            warnings.append(f"these settings are for Confluent Platform, and are ignored: {', '.join(of_others)}")
        if ignored:
            warnings.append(f"these settings are ignored because of {IGNORE_UNSUPPORTED}: {', '.join(ignored)}")
        inert = {key: text for key, text in kafka_only.items() if key in INERT_DEFINITIONS}
        config = _assemble(translated_limits(kafka_only, BROKER_DEFINITIONS, warnings) | static, inert, warnings)
        config.check_protections(properties)
        return config

    def check_protections(self, texts: Mapping[str, str]) -> None:
        """Raises ConfigError if the settings `texts` promise a protection that a listener of this node would lack."""
        if not any(without_listener(key) in PROTECTIONS for key in texts):
            return
        controllers = [name.upper() for name in self.controller_listener_names or ()]
        for name in (*(listener.name for listener in self.listeners), *controllers):
            is_between_nodes = bool(controllers) and name in (self.inter_broker_listener_name, *controllers)
            check_protections(self.security_of(name), texts, is_between_nodes=is_between_nodes)

    def with_dynamic(self, *, default: Mapping[str, str], broker: Mapping[str, str]) -> BrokerConfig:
        """This config with dynamic settings applied: the cluster-wide defaults, overridden by those of this broker."""
        static = self.layers[ConfigSource.STATIC_BROKER]
        layers = {
            ConfigSource.DYNAMIC_BROKER: broker,
            ConfigSource.DYNAMIC_DEFAULT_BROKER: {**_cluster_defaults(static), **default},
            ConfigSource.STATIC_BROKER: static,
        }
        values = _values_of(layers)
        _check_consistency(values)
        # Listeners and directories were resolved when the broker started. Only dynamic settings may change here.
        dynamic = {definition.attribute for definition in dynamic_definitions().values()}
        return dataclasses.replace(self, layers=layers, **{name: values[name] for name in dynamic})

    def with_inherited(self, inherited: Mapping[str, str]) -> BrokerConfig:
        """This config with static settings of other nodes. It is unchanged if they contradict those of this node."""
        if not inherited:
            return self
        layers = {**self.layers, ConfigSource.STATIC_BROKER: {**self.layers[ConfigSource.STATIC_BROKER], **inherited}}
        try:
            values = _values_of(layers)
            _check_consistency(values)
        except ConfigError:
            return self
        attributes = [BROKER_DEFINITIONS[name].attribute for name in inherited]
        return dataclasses.replace(self, layers=layers, **{name: values[name] for name in attributes})

    def has_values_of(self, other: BrokerConfig) -> bool:
        return _merged(self.layers) == _merged(other.layers)

    def with_warnings(self, warnings: Sequence[str]) -> BrokerConfig:
        return dataclasses.replace(self, warnings=(*self.warnings, *warnings))

    @property
    def is_broker(self) -> bool:
        return "broker" in self.process_roles

    @property
    def is_controller(self) -> bool:
        return "controller" in self.process_roles

    @property
    def data_directory(self) -> str:
        return self.log_dirs[0]

    def security_of(self, listener_name: str) -> ListenerSecurity:
        """The security settings of a listener."""
        return security_of(listener_name, self.security_protocols[listener_name], _merged(self.layers))

    def limit_of_listener(self, listener_name: str, setting: str) -> int | None:
        """A listener's own max.connections or max.connection.creation.rate. None if it has none."""
        text = _merged(self.layers).get(f"{LISTENER_PREFIX}{listener_name.lower()}.{setting}")
        return None if text is None else int(text)

    def security_of_controllers(self) -> ListenerSecurity | None:
        """The security settings for requests to controllers. None if the configuration names no controller listener."""
        names = self.controller_listener_names
        return self.security_of(names[0].upper()) if names else None

    def object_store_options(self) -> dict[str, str]:
        """The options of the object store for tiered storage, with its address as `url`."""
        return store_options(self.layers[ConfigSource.STATIC_BROKER])

    def connections_per_ip_overrides(self) -> dict[str, int]:
        """The connection limit per host, from max.connections.per.ip.overrides."""
        items = [item.rpartition(":") for item in self.max_connections_per_ip_overrides.split(",") if item.strip()]
        return {parse_host(address): int(limit) for address, _, limit in items}

    def advertised_endpoints(self, bound_ports: Mapping[str, int]) -> dict[str, tuple[str, int]]:
        """The host and port to return to clients, by listener name.

        An advertised port 0 is replaced by the bound port.
        """
        return {
            listener.name: (listener.host, listener.port or bound_ports[listener.name])
            for listener in self.advertised_listeners
        }


BROKER_DEFINITIONS: Mapping[str, Definition] = definitions_of(BrokerConfig)

# All settings that DescribeConfigs returns, including those without effect.
DESCRIBED_DEFINITIONS: Mapping[str, Definition] = {**BROKER_DEFINITIONS, **INERT_DEFINITIONS}


def is_setting(key: str) -> bool:
    """Whether this broker or Kafka has the setting."""
    return key in BROKER_DEFINITIONS or is_kafka_only(key) or key.startswith((LISTENER_PREFIX, STORE_PREFIX))


def unknown_settings(keys: Iterable[str]) -> list[ConfigError]:
    """An error for each key that is neither a setting nor meant for another program."""
    unknown = [key for key in keys if not is_setting(key) and not key.startswith(OF_OTHERS)]
    return [unknown_name(key, [*BROKER_DEFINITIONS, *kafka_only_names()], "broker setting") for key in unknown]


def _assemble(static: Mapping[str, str], inert: Mapping[str, str], warnings: list[str]) -> BrokerConfig:
    values = _values_of({ConfigSource.STATIC_BROKER: static})
    _resolve_node_id(static, values)
    # node.id and broker.id are one number: DescribeConfigs returns it for both, whichever was set.
    layers = {
        ConfigSource.DYNAMIC_DEFAULT_BROKER: _cluster_defaults(static),
        ConfigSource.STATIC_BROKER: {**static, **inert, **_node_id_aliases(static, values["node_id"])},
    }
    _resolve_directories(values)
    for attribute in ("admin_host", "schema_registry_host"):
        values[attribute] = resolver_name(parse_host(values[attribute]))
    warnings = warnings + _resolve_listeners(values, static)
    _resolve_quorum(values)
    _check_node_logins(values)
    check_schema_registry(values)
    check_tiering(values, static)
    _check_consistency(values)
    values["broker_id"] = values["node_id"]
    return BrokerConfig(layers=layers, warnings=tuple(warnings), **values)


def _values_of(layers: Layers) -> dict[str, Any]:
    """All values by attribute: merged from the layers, parsed, and derived from other settings where not set."""
    merged = _merged(layers)
    values = dict(_defaults())
    for key, definition in BROKER_DEFINITIONS.items():
        if key in merged:
            values[definition.attribute] = definition.parse(merged[key])
    for definition in BROKER_DEFINITIONS.values():
        if definition.derived_from and values[definition.attribute] is None:
            values[definition.attribute] = _derive(definition, values)
    return values


@cache
def _defaults() -> Mapping[str, Value]:
    """The value of each attribute that is not set. Parsed once, because a node creates many configurations."""
    return {
        definition.attribute: None if definition.default is None else definition.parse(definition.default)
        for definition in BROKER_DEFINITIONS.values()
    }


@cache
def default_text(name: str) -> str | None:
    """The value of a setting if neither it nor a setting that it is derived from is set."""
    return render(_values_of({})[BROKER_DEFINITIONS[name].attribute])


def _merged(layers: Layers) -> dict[str, str]:
    merged: dict[str, str] = {}
    for source in sorted(layers, reverse=True):
        merged.update(layers[source])
    return merged


def _derive(definition: Definition, values: Mapping[str, Any]) -> Value:
    """The value of an unset setting, taken from the first setting in `derived_from` that has one.

    -1 means no limit in every unit.
    """
    for key, factor in definition.derived_from:
        source = values[BROKER_DEFINITIONS[key].attribute]
        if isinstance(source, str):
            return tuple(part for item in source.split(",") if (part := item.strip()))
        if source is not None:
            return -1 if source < 0 else int(source * factor)
    raise AssertionError(f"{definition.name} has no default and nothing to derive it from")


def _cluster_defaults(static: Mapping[str, str]) -> dict[str, str]:
    """KIP-966: a static min.insync.replicas is also the dynamic default of the cluster."""
    return {MIN_ISR: static[MIN_ISR]} if MIN_ISR in static else {}


def _resolve_node_id(static: Mapping[str, str], values: dict[str, Any]) -> None:
    if "broker.id" not in static or values["broker_id"] < 0:
        return
    if "node.id" in static and values["node_id"] != values["broker_id"]:
        sentence = f"node.id={values['node_id']} and broker.id={values['broker_id']} differ: set only node.id"
        raise ConfigError(sentence, key="node.id")
    values["node_id"] = values["broker_id"]


def _node_id_aliases(static: Mapping[str, str], node_id: int) -> dict[str, str]:
    if "broker.id" in static:
        return {"node.id": str(node_id), "broker.id": str(node_id)}
    return {"broker.id": str(node_id)}


def _resolve_directories(values: dict[str, Any]) -> None:
    directories = values["log_dirs"]
    for directory in directories:
        if directory[0] in "\"'~$" or not directory.isprintable():
            # Quotes, ~ and $ are not expanded here, so the node would start in a new, empty directory with this name.
            raise ConfigError(
                f"log.dirs: {directory} is not a path: write it without quotation marks, ~, $ and backslashes",
                key="log.dirs",
            )
    if not directories:
        raise ConfigError("log.dirs is empty: it must name one data directory", key="log.dirs")
    if len(directories) > 1:
        raise ConfigError(
            f"log.dirs names {len(directories)} directories ({', '.join(directories)}). Only one is supported so far",
            key="log.dirs",
        )


def _resolve_listeners(values: dict[str, Any], static: Mapping[str, str]) -> list[str]:
    """Parse the listeners and separate those of the controller from those for clients. Returns warnings."""
    protocol_map = parse_protocol_map(values["listener_security_protocol_map"])
    controllers = [name.upper() for name in values["controller_listener_names"] or ()]
    # As in Kafka, a controller listener that the protocol map does not name uses PLAINTEXT.
    protocols = protocol_map | {name: "PLAINTEXT" for name in controllers if name not in protocol_map}
    if values["processes"] != "1":
        # With several broker processes, a listener name can occur once for each process. This process uses the first
        # entry of each name. `broker.processes.plan` gives the later entries to the other processes.
        for attribute in ("listeners", "advertised_listeners"):
            values[attribute] = first_of_each_name(values[attribute] or ())
    every = parse_listeners("listeners", values["listeners"], protocols)
    advertised = parse_listeners("advertised.listeners", values["advertised_listeners"] or (), protocols)
    listeners = tuple(listener for listener in every if listener.name not in controllers)
    if "broker" in values["process_roles"] and not listeners:
        sentence = "listeners has no listener for clients: add one, such as PLAINTEXT://host:port"
        raise ConfigError(sentence, key="listeners")
    require_distinct_ports(every)
    values["security_protocols"] = protocols
    has_tls = any(protocols[listener.name].endswith("SSL") for listener in listeners)
    for key in ("admin.ssl.enable", "schema.registry.ssl.enable"):
        if values[key.replace(".", "_")] and not has_tls:
            sentence = f"{key}=true needs a listener with TLS, because it uses the certificate of that listener"
            raise ConfigError(sentence, key=key)
    warnings = check_further_listeners(controllers, every, static, protocol_map)
    warnings += check_listener_keys(static, protocols)
    warnings += warn_of_ignored_settings(static, every) + warn_of_open_listeners(every)
    for name in sorted(controllers):
        mechanism = values["sasl_mechanism_controller_protocol"]
        if protocols[name].startswith("SASL_") and mechanism.startswith("SCRAM"):
            raise ConfigError(
                f"sasl.mechanism.controller.protocol={mechanism} cannot work: users of SCRAM are in the metadata, and "
                "that needs a controller first. Use PLAIN, or certificates (SSL with ssl.client.auth=required)",
                key="sasl.mechanism.controller.protocol",
            )
    for name in {listener.name: None for listener in every} | dict.fromkeys(sorted(controllers)):
        security = security_of(name, protocols[name], static)
        check_logins(security)
        warnings += warn_of_repeated_options(security) + warn_of_unlisted_suites(security)
    if "broker" not in values["process_roles"]:
        listeners = ()
    _resolve_inter_broker_listener(values, listeners)
    values["listeners"] = listeners
    client_names = {listener.name for listener in listeners}
    values["advertised_listeners"], guesses = advertise(
        listeners, [listener for listener in advertised if listener.name not in controllers and client_names]
    )
    own = tuple(listener for name in dict.fromkeys(controllers) for listener in every if listener.name == name)
    values["controller_listeners"] = own if "controller" in values["process_roles"] else ()
    values["advertised_controller_listeners"], _ = advertise(
        [_with_voter_host(listener, values) for listener in values["controller_listeners"]],
        [listener for listener in advertised if listener in own or listener.name in controllers],
    )
    return guesses + warnings


def _with_voter_host(listener: Listener, values: Mapping[str, Any]) -> Listener:
    """Give a controller listener on all interfaces the host by which controller.quorum.voters names it.

    Other nodes may not resolve the machine's own name, and certificates may lack it."""
    for voter in parse_voters("controller.quorum.voters", values["controller_quorum_voters"]):
        is_own = voter.node_id == values["node_id"] and voter.address.port == listener.port
        if is_own and listener.is_wildcard and not is_loopback(voter.address.host):
            return dataclasses.replace(listener, host=voter.address.host)
    return listener


def _resolve_inter_broker_listener(values: dict[str, Any], listeners: Sequence[Listener]) -> None:
    key, name = "inter.broker.listener.name", values["inter_broker_listener_name"]
    protocol = values["security_inter_broker_protocol"].upper()
    if protocol != "PLAINTEXT":
        if name is not None:
            raise ConfigError(f"set either {key} or security.inter.broker.protocol, not both", key=key)
        key, name = "security.inter.broker.protocol", protocol
    names = [listener.name for listener in listeners]
    if name is None:
        values["inter_broker_listener_name"] = names[0] if names else None
    elif names and name.upper() not in names:
        raise ConfigError(f"{key}={name} is not one of listeners", key=key)
    else:
        values["inter_broker_listener_name"] = name.upper()


def _resolve_quorum(values: dict[str, Any]) -> None:
    """Parse the quorum voters and bootstrap servers, and check that they fit this node's roles."""
    voters = parse_voters("controller.quorum.voters", values["controller_quorum_voters"])
    servers = parse_servers("controller.quorum.bootstrap.servers", values["controller_quorum_bootstrap_servers"])
    values["controller_quorum_voters"], values["controller_quorum_bootstrap_servers"] = voters, servers
    node_id = values["node_id"]
    if "controller" not in values["process_roles"]:
        if not voters and not servers:
            raise ConfigError(
                "process.roles=broker: a node without the controller role needs controller.quorum.voters or "
                "controller.quorum.bootstrap.servers to find the controllers",
                key="process.roles",
            )
        if any(voter.node_id == node_id for voter in voters):
            raise ConfigError(
                f"controller.quorum.voters contains node {node_id}, but its process.roles does not include controller",
                key="controller.quorum.voters",
            )
        return
    if voters and all(voter.node_id != node_id for voter in voters):
        raise ConfigError(
            f"controller.quorum.voters does not contain this controller, node {node_id}", key="controller.quorum.voters"
        )
    if len(voters) > 1 and not values["controller_listeners"]:
        raise ConfigError(
            "controller.quorum.voters contains several nodes, but this node has no controller listener: set "
            "controller.listener.names=CONTROLLER and add CONTROLLER://host:port to listeners",
            key="controller.quorum.voters",
        )


def _check_node_logins(values: Mapping[str, Any]) -> None:
    """Refuse OAUTHBEARER for logins between nodes, because a node cannot get tokens from an identity provider."""
    named = max(len(values["controller_quorum_voters"]), len(values["controller_quorum_bootstrap_servers"]))
    if named <= 1 and {"broker", "controller"} <= set(values["process_roles"]):
        return
    controllers = values["controller_listener_names"]
    for key, listener, instead in (
        ("sasl.mechanism.inter.broker.protocol", values["inter_broker_listener_name"], "SCRAM-SHA-512"),
        ("sasl.mechanism.controller.protocol", controllers[0].upper() if controllers else None, "PLAIN"),
    ):
        if listener is None or not values["security_protocols"].get(listener, "").startswith("SASL_"):
            continue
        if values[BROKER_DEFINITIONS[key].attribute] == "OAUTHBEARER":
            prefix = f"{LISTENER_PREFIX}{listener.lower()}."
            raise ConfigError(
                f"{key}=OAUTHBEARER is not supported: only clients can log in with tokens. Set {key}={instead}, "
                f"add {instead} to {prefix}sasl.enabled.mechanisms, and set username and password in "
                f"{prefix}{instead.lower()}.sasl.jaas.config",
                key=key,
            )


def _check_consistency(values: Mapping[str, Any]) -> None:
    """Check constraints that involve several settings, or a parser of their own."""
    _check_authorization(values)
    if values["group_min_session_timeout_ms"] > values["group_max_session_timeout_ms"]:
        sentence = "group.min.session.timeout.ms is greater than group.max.session.timeout.ms"
        raise ConfigError(sentence, key="group.min.session.timeout.ms")
    if values["log_cleaner_min_compaction_lag_ms"] > values["log_cleaner_max_compaction_lag_ms"]:
        sentence = "log.cleaner.min.compaction.lag.ms is greater than log.cleaner.max.compaction.lag.ms"
        raise ConfigError(sentence, key="log.cleaner.min.compaction.lag.ms")
    if values["flush"] == "interval" and not _has_flush_interval(values):
        sentence = "flush=interval needs log.flush.interval.ms or log.flush.interval.messages"
        raise ConfigError(sentence, key="flush")
    if values["broker_heartbeat_interval_ms"] * 2 > values["broker_session_timeout_ms"]:
        sentence = "broker.session.timeout.ms must be at least twice broker.heartbeat.interval.ms"
        raise ConfigError(sentence, key="broker.session.timeout.ms")


def _check_authorization(values: Mapping[str, Any]) -> None:
    check_authorizer(values["authorizer_class_name"])
    super_users = parse_super_users(values["super_users"])
    is_alone = len(values["controller_quorum_voters"]) <= 1 and not values["controller_quorum_bootstrap_servers"]
    if values["authorizer_class_name"] and not super_users and not is_alone:
        # ACLs cannot authorize the nodes, because the nodes must already talk to each other to replicate the ACLs.
        raise ConfigError(
            "authorizer.class.name is set, so that the nodes of this cluster would refuse each other: add their "
            "principals to super.users (User:ANONYMOUS if they connect without a login)",
            key="super.users",
        )


def _has_flush_interval(values: Mapping[str, Any]) -> bool:
    unset = BROKER_DEFINITIONS["log.flush.interval.messages"].default
    return any(str(values[key]) != unset for key in ("log_flush_interval_ms", "log_flush_interval_messages"))


def dynamic_definitions() -> Mapping[str, Definition]:
    """The broker settings that can change while the broker runs."""
    return {k: d for k, d in BROKER_DEFINITIONS.items() if d.update is not UpdateMode.READ_ONLY}
