"""Settings of one node: identity, listeners, limits of connections and requests, schema registry, client metrics."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from millstream.broker.config.definition import INT_MAX, UpdateMode, boolean, integer, listing, long, setting, string
from millstream.broker.config.listener_security import clients_need_login
from millstream.broker.config.listeners import Listener
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.hosts import is_loopback
from millstream.protocol.config_numbers import ConfigType

# The most processes on one machine. Each process connects to all others, and has a copy of the metadata.
PROCESSES_MAX = 16
# Process i has the node id of process 0, plus i times this.
NODE_ID_STEP = 1000
# The subdirectory with the data of all processes but the first, in the data directory and in its backup.
PROCESSES_DIRECTORY = "processes"
# The name of the listener on which the processes of `serve --processes N` talk to each other. Clients do not use it.
BETWEEN_PROCESSES = "PROCESSES"
# The listener on which they reach the controller in process 0.
OF_CONTROLLER = "PROCESSES_CONTROLLER"
# The settings that name topics and other things for a broker to create when it starts.
SETUP_FILE, CREATE_TOPICS = "setup.file", "create.topics"
SETUP_KEYS = (SETUP_FILE, CREATE_TOPICS)


@dataclass(frozen=True, kw_only=True)
class NodeSettings:
    """Identity, listeners, connections and request limits."""

    node_id: int = integer(
        1,
        "The ID of this node in the cluster. Kafka requires it; here the default serves a single node.",
        minimum=0,
    )
    broker_id: int = integer(-1, "The old name of node.id. Used if node.id is not set. -1 means not set.", minimum=-1)
    processes: str = string(
        "1",
        "How many processes `millstream serve` runs, so that several cores can work. Each is a node with its own share "
        "of the partitions. auto: one for each core. Kafka does not have this setting.",
        choices=("auto", *map(str, range(1, PROCESSES_MAX + 1))),
    )
    broker_rack: str | None = string(
        None, "The rack or availability zone of this node. Clients receive it in metadata."
    )
    broker_machine: str | None = string(
        None,
        "The machine that this node runs on. Nodes with the same name fail together, so replicas are placed on "
        "different machines if there are any. If it is not set, the node counts as the only one on its machine.",
    )
    listeners: tuple[Listener, ...] = listing(
        ("PLAINTEXT://127.0.0.1:9092",),
        "The addresses to listen on, as NAME://host:port. An empty host, 0.0.0.0 or [::] means all interfaces, "
        "IPv4 and IPv6. Port 0 means any free port. By default only this machine can connect; Kafka's default is "
        "all interfaces.",
    )
    advertised_listeners: tuple[Listener, ...] = listing(
        None,
        "The addresses that clients connect to, as NAME://host:port for each listener. If an address or its host "
        "is missing, the listener's own host is used, or this machine's host name if it listens on all "
        "interfaces. A controller then prefers its host in controller.quorum.voters. Port 0 means the port that the "
        "listener uses.",
    )
    listener_security_protocol_map: tuple[str, ...] = listing(
        (
            "PLAINTEXT:PLAINTEXT",
            "SSL:SSL",
            "SASL_PLAINTEXT:SASL_PLAINTEXT",
            "SASL_SSL:SASL_SSL",
        ),
        "The security protocol of each listener name: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.",
    )
    inter_broker_listener_name: str | None = string(
        None,
        "The listener that other brokers connect to. Must be one of listeners. If not set, the first one is used.",
    )
    controller_listener_names: tuple[str, ...] = listing(
        None, "The listeners that are only for controllers. A single node does not need any."
    )
    admin_port: int = integer(
        -1,
        "The port of the HTTP server for health checks, metrics and the console. 0 means any free port, and -1 no such "
        "server.",
        minimum=-1,
        maximum=65535,
    )
    admin_host: str = string(
        "127.0.0.1",
        "The address on which the HTTP server of admin.port listens. Health checks and metrics have no "
        "authentication, so make it reachable only for those who may see the names of topics and groups.",
    )
    admin_ssl_enable: bool = boolean(
        False,
        "Whether the HTTP server of admin.port uses TLS, with the certificate of the first listener that has TLS.",
    )
    admin_console_remote_enable: bool = boolean(
        False,
        "Whether the console is served without authentication if other machines can reach admin.host. Everybody who "
        "connects can then read and change everything.",
    )
    admin_console_changes_enable: bool = boolean(
        True, "Whether people can change topics, groups and users in the console, and send messages."
    )
    connect_url: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "The address of a Kafka Connect worker whose connectors the console shows, such as http://127.0.0.1:8083. "
        "Separate the workers of several Connect clusters by commas. An address may contain credentials, as in "
        "http://alice:PASSWORD@HOST:8083; the console does not show it.",
        item_pattern=r"https?://[^\s/]+(/\S*)?",
        form="addresses such as http://127.0.0.1:8083, separated by commas",
    )
    socket_request_max_bytes: int = integer(
        104857600,
        "The maximum size of a request. The broker closes the connection if a client sends a larger one.",
        minimum=1,
    )
    queued_max_request_bytes: int = long(
        -1,
        "The memory for requests of clients. Producers beyond it wait. -1 or 0 means 64 MiB, or less in a control "
        "group with little memory. A single larger request is served, too.",
        minimum=-1,
    )
    connections_max_idle_ms: int = long(
        600000,
        "How long a connection may be idle before the broker closes it. -1 means no limit.",
        minimum=-1,
    )
    max_connections: int = integer(
        INT_MAX,
        "The maximum number of connections of clients. Further connections are closed at once. "
        "With the prefix listener.name.NAME., it limits one listener.",
        unit="connections",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    max_connection_creation_rate: int = integer(
        INT_MAX,
        "The maximum rate of new connections per listener. Further connections are accepted, and served later. If "
        "there are several listeners, the one between brokers has no limit. With the prefix "
        "listener.name.NAME., it limits one listener.",
        unit="connections per second",
        minimum=1,
        update=UpdateMode.CLUSTER_WIDE,
    )
    max_connections_per_ip: int = integer(
        INT_MAX,
        "The maximum number of connections from one IP address. Further connections are closed at once.",
        unit="connections",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    max_connections_per_ip_overrides: str = string(
        "",
        "Overrides of max.connections.per.ip for single hosts, such as 127.0.0.1:200,[::1]:50,app.example:100. "
        "Names are looked up at the start, and when the setting changes.",
        item_pattern=r"([0-9a-fA-F.:]+(%[\w.-]+)?|\[[\w.:%-]+\]|[\w.-]+) *: *[0-9]{1,9}",
        form="a list of address:number",
        update=UpdateMode.CLUSTER_WIDE,
    )
    max_incremental_fetch_session_cache_slots: int = integer(
        1000, "The maximum number of incremental fetch sessions.", unit="sessions", minimum=0
    )
    fetch_max_bytes: int = integer(
        57671680,
        "The maximum size of a Fetch response, even if the client asks for more. The first batch is returned "
        "even if it is larger.",
        minimum=1024,
    )
    auto_create_topics_enable: bool = boolean(
        True,
        "Whether a missing topic is created when a client requests its metadata or writes to it. A write does not "
        "bring back a topic that was deleted.",
    )
    ignore_unsupported_settings: tuple[str, ...] = listing(
        (),
        "Kafka's settings that this node ignores with a warning, although it would refuse them, such as ssl.provider. "
        "Kafka does not have this setting.",
    )
    setup_file: str = string(
        "",
        "A set-up file with topics, groups, users and more. A start applies what has changed in it, before the broker "
        "is ready. Kafka does not have this setting.",
    )
    create_topics: str = string(
        "",
        "Topics that the broker creates at its start if they are missing, as NAME:PARTITIONS:REPLICAS or "
        "NAME:PARTITIONS:REPLICAS:POLICY, separated by commas. Kafka does not have this setting.",
    )
    delete_topic_enable: bool = boolean(
        True, "Whether topics can be deleted. If false, DeleteTopics returns TOPIC_DELETION_DISABLED."
    )
    test_control_port: int = integer(
        -1,
        "For tests only: the port on 127.0.0.1 of an HTTP server that makes requests of clients fail, be late or "
        "remain unanswered, and runs retention and compaction at once. 0 means any free port, and -1 no such server.",
        minimum=-1,
        maximum=65535,
    )
    test_control_directory: str | None = string(
        None,
        "For tests only: the directory with the faults, which the nodes of a cluster can share. If not set, it is "
        "test-control in the data directory.",
    )
    test_replicas_max: int | None = integer(
        None,
        "For tests only: a topic of the set-up file gets at most this many replicas, and its mirrors are left out.",
        minimum=1,
    )


@dataclass(frozen=True, kw_only=True)
class SchemaRegistrySettings:
    schema_registry_enable: bool = boolean(
        False,
        "Whether this broker serves a schema registry with Confluent's REST interface. Set it on every broker.",
    )
    schema_registry_host: str = string(
        "127.0.0.1",
        "The address on which the schema registry listens. Everybody who can reach it can read and change schemas, "
        "unless clients of the cluster have to authenticate.",
    )
    schema_registry_port: int = integer(
        8081, "The port of the schema registry. 0 means any free port.", minimum=0, maximum=65535
    )
    schema_registry_ssl_enable: bool = boolean(
        False,
        "Whether the schema registry uses TLS, with the certificate of the first listener that has TLS.",
    )


def check_schema_registry(values: Mapping[str, Any]) -> None:
    """Raises ConfigError if passwords would cross the network without encryption."""
    if not values["schema_registry_enable"] or values["schema_registry_ssl_enable"]:
        return
    if is_loopback(values["schema_registry_host"]):
        return
    if clients_need_login(values["authorizer_class_name"], values["listeners"]):
        raise ConfigError(
            f"schema.registry.host={values['schema_registry_host']} is refused: clients of this cluster have to log "
            "in, and their passwords would cross the network without encryption. Set schema.registry.ssl.enable=true",
            key="schema.registry.host",
        )


@dataclass(frozen=True, kw_only=True)
class TelemetrySettings:
    """The metrics that clients send (KIP-714)."""

    telemetry_otlp_endpoint: str | None = setting(
        ConfigType.PASSWORD,
        None,
        "Where to send the metrics of clients: the address of an OpenTelemetry collector that accepts OTLP over HTTP. "
        "It may contain credentials, as in http://alice:PASSWORD@HOST:4318. If it is not set, clients are not asked "
        "for metrics.",
        item_pattern=r"https?://([^/?#\[\]]*@)?([^/?#@:\[\]\s]+|\[[\w:.%]+\])(:[0-9]*)?([/?][^@\s]*)?",
        form="an address such as `http://127.0.0.1:4318`, with percent-encoded credentials and path",
    )
    telemetry_max_bytes: int = integer(
        1048576, "The maximum size of the metrics that a client sends at once.", minimum=1
    )
