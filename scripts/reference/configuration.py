"""The reference of settings, from their definitions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from millstream.broker.config import BROKER_DEFINITIONS, SCOPES, TOPIC_DEFINITIONS, Definition, UpdateMode
from millstream.broker.config.cluster_settings import ClusterSettings, ReplicationSettings
from millstream.broker.config.definition import INT_MAX, LONG_MAX, definitions_of
from millstream.broker.config.group_configs import ACCEPTED_GROUP_DEFINITIONS
from millstream.broker.config.group_settings import (
    GroupSettings,
    ShareGroupSettings,
    SharingSettings,
    StreamsGroupSettings,
)
from millstream.broker.config.kafka_compat_settings import (
    INERT_DEFINITIONS,
    MEANINGLESS,
    MEANINGLESS_PREFIXES,
    TRANSLATED,
    UNSUPPORTED,
    WITHOUT_EFFECT,
    WITHOUT_EFFECT_PREFIXES,
)
from millstream.broker.config.log_settings import (
    RetentionSettings,
    SegmentSettings,
    StorageSettings,
    TopicDefaultSettings,
)
from millstream.broker.config.node_settings import NodeSettings, SchemaRegistrySettings, TelemetrySettings
from millstream.broker.config.security_settings import AuthorizationSettings, DelegationTokenSettings, SecuritySettings
from millstream.broker.config.tiering_settings import TieringSettings
from millstream.broker.config.transaction_settings import TransactionSettings
from reference.markdown import GENERATED, plain, table

SECTIONS: tuple[tuple[str, type], ...] = (
    ("Node and listeners", NodeSettings),
    ("Security", SecuritySettings),
    ("Delegation tokens", DelegationTokenSettings),
    ("The cluster", ClusterSettings),
    ("Authorization", AuthorizationSettings),
    ("Replication", ReplicationSettings),
    ("Storage and durability", StorageSettings),
    ("Segments", SegmentSettings),
    ("Retention and compaction", RetentionSettings),
    ("Topic defaults", TopicDefaultSettings),
    ("Groups and offsets", GroupSettings),
    ("Members of share groups", ShareGroupSettings),
    ("Kafka Streams", StreamsGroupSettings),
    ("Transactions", TransactionSettings),
    ("State of share groups", SharingSettings),
    ("Schema registry", SchemaRegistrySettings),
    ("Tiered storage", TieringSettings),
    ("Client metrics", TelemetrySettings),
)

# Where a default is not Kafka's, and why.
DIFFERENCES: Mapping[str, tuple[str, str]] = {
    "listeners": ("PLAINTEXT://:9092", "the network has no access until you allow it"),
    "node.id": ("none, it is required", "a single node does not need an id"),
    "log.dir": ("/tmp/kafka-logs", "a reboot may empty /tmp"),
    "group.initial.rebalance.delay.ms": ("3000", "the first consumer of a group starts without a delay"),
    "group.consumer.assignment.interval.ms": ("1000", "a new consumer does not wait for the partitions that are free"),
    "group.consumer.heartbeat.interval.ms": ("5000", "consumers learn about a rebalance within a second"),
    "group.consumer.min.heartbeat.interval.ms": ("5000", "a group can have the broker's default"),
    "group.share.assignment.interval.ms": ("1000", "a new consumer does not wait for the partitions that are free"),
    "group.share.heartbeat.interval.ms": ("5000", "consumers learn about new partitions within a second"),
    "group.share.min.heartbeat.interval.ms": ("5000", "a group can have the broker's default"),
    "group.streams.assignment.interval.ms": ("1000", "a new instance does not wait for its tasks"),
    "group.streams.heartbeat.interval.ms": ("5000", "instances learn about new tasks within a second"),
    "group.streams.min.heartbeat.interval.ms": ("5000", "a group can have the broker's default"),
    "default.replication.factor": (
        "1",
        "topics stay available when a node stops; up to 3 replicas, as many as there are brokers",
    ),
    "min.insync.replicas": ("1", "with three replicas, a write with acks=all reaches at least two disks"),
    "offsets.topic.replication.factor": ("3", "consumer groups also work with fewer than 3 brokers"),
    "transaction.state.log.replication.factor": ("3", "transactions also work with fewer than 3 brokers"),
    "share.coordinator.state.topic.replication.factor": ("3", "share groups also work with fewer than 3 brokers"),
    "group.share.max.delivery.count.limit": ("10", "a group can allow more attempts"),
    "group.share.max.record.lock.duration.ms": ("60000", "a group can allow long jobs without renewing locks"),
    "remote.log.index.file.cache.total.size.bytes": ("1073741824", "the cache is in memory, and Kafka's is on disk"),
    "broker.session.timeout.ms": ("9000", "a broker that hangs is replaced sooner"),
    "broker.heartbeat.interval.ms": ("2000", "a broker that pauses for up to 3.7 s keeps its leaders"),
    "flush": ("page cache (`os` here)", "an acknowledged record survives a power failure"),
}


def page() -> str:
    """The text of docs/reference/configuration.md."""
    parts = [GENERATED, _introduction()]
    for title, family in SECTIONS:
        definitions = definitions_of(family)
        parts.append(f"## {title}\n\n{_broker_table(definitions.values())}")
    parts.append(
        "## Topics\n\nSet them with `millstream topics create -c` or any client's CreateTopics request. Change them "
        "at any time with `millstream configs alter topic`. If a topic does not set a value, the broker's setting in "
        "the last column applies.\n\n"
        f"{_topic_table(TOPIC_DEFINITIONS[name] for name in sorted(TOPIC_DEFINITIONS))}"
    )
    parts.append(
        "## Single groups\n\nChange them at any time with `millstream configs alter group`, also before the group "
        "exists. If a group does not set a value, the broker's setting in the last column applies. The broker limits "
        "the values: `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms` are the "
        "limits of `consumer.session.timeout.ms`.\n\n"
        f"{_topic_table(ACCEPTED_GROUP_DEFINITIONS[name] for name in sorted(ACCEPTED_GROUP_DEFINITIONS))}"
    )
    parts.append(_kafka_only())
    return "\n".join(parts)


def _introduction() -> str:
    rows = [
        [f"`{name}`", _code(_default_of(name)), _code(theirs) if " " not in theirs else theirs, reason]
        for name, (theirs, reason) in DIFFERENCES.items()
    ]
    return f"""# Configuration

Settings have Kafka's names. There are four places to set them. If a setting appears in several, the last one wins:

1. a properties file: `millstream serve --config server.properties`
2. the environment, as in Kafka's container images: `KAFKA_NUM_PARTITIONS=8` sets `num.partitions=8`
   (`.` becomes `_`, `_` becomes `__`, `-` becomes `___`). Bitnami's form `KAFKA_CFG_NUM_PARTITIONS=8` works too.
3. the command line: `millstream serve --set num.partitions=8`
4. a running broker, for dynamic settings: `millstream configs alter broker --set log.retention.ms=3600000`

The broker does not start with an unknown setting or a bad value. The error names the closest known setting, or the
values that are allowed. Confluent's `confluent.*` and `kafka.rest.*` are ignored with a warning, and so are environment
variables that begin with `KAFKA_` but resemble no setting. Kubernetes creates such variables for a service named kafka.
The Docker image also ignores [most misspelled variables](../guides/docker.md#settings).

Compose files for Kafka's images work here. If `KAFKA_ADVERTISED_LISTENERS` is set and `KAFKA_LISTENERS` is not, the
broker listens on the advertised ports on all interfaces, as these images do.

## Scopes

| scope | whose value counts |
|---|---|
| node | each node's own |
| broker | each broker's own |
| all brokers, all nodes | that of the node that does the work, such as the leader or coordinator. They should agree |
| all controllers | the active controller's. They should agree |
| cluster | set it on the brokers, the controllers or both |

Nodes publish all but the first kind in the metadata log. Their logs and `cluster health` name values that should agree
but differ, and values that the other role overrules. `super.users` and secrets are not compared.

- `min.insync.replicas` is the highest value that any registered broker or voter sets. To lower it, change all
  files that set it, or set a dynamic default, which replaces them. Health and refused writes name its source.
- You cannot change the file of a node that is gone. So the changes that you make on other nodes count for that node
  too, as do those from the hour before it left. Its absence alone lowers nothing.
- If `num.partitions` or `default.replication.factor` differ, the broker decides for automatic creation, and the
  controller for CreateTopics.

## How files are read

- Files have the format of Java's `.properties`. If a key occurs twice, the last value is used, with a warning.
- A line may be UTF-8 or ISO 8859-1, and the whole file UTF-16 with a byte order mark. Java reads all of them as
  ISO 8859-1. In files that Java's clients read as well, escape non-ASCII characters: `p\\u00e4ssw\\u00f6rd`.
- Environment variables have the escapes of these files, as in Kafka's images: `\\n` is a line break and `\\\\` a
  backslash. So a PEM text fits in one line.

### Non-ASCII passwords

| mechanism | `pässwörd` in a client's file |
|---|---|
| PLAIN | works in UTF-8 and ISO 8859-1, with Java's clients and with librdkafka |
| SCRAM | the password never reaches the broker, so Java's clients need the escapes, or a file in ISO 8859-1 |

Passwords in the settings of a client, without a file, need no escapes.

## Defaults that differ from Kafka's

{table(["Setting", "Default", "Kafka's", "Why"], rows)}"""


def _default_of(name: str) -> str | None:
    return next(definitions_of(family)[name].default for _, family in SECTIONS if name in definitions_of(family))


def _broker_table(definitions: Iterable[Definition]) -> str:
    rows = [
        [
            f"`{definition.name}`",
            _default(definition),
            _valid_values(definition),
            SCOPES[definition.name].value + (", dynamic" if definition.update is UpdateMode.CLUSTER_WIDE else ""),
            plain(definition.doc),
        ]
        for definition in definitions
    ]
    return table(["Setting", "Default", "Valid values", "Scope", "What it does"], rows)


def _topic_table(definitions: Iterable[Definition]) -> str:
    rows = [
        [
            f"`{definition.name}`",
            _default(definition),
            _valid_values(definition),
            plain(definition.doc),
            f"`{definition.synonym}`" if definition.synonym else "",
        ]
        for definition in definitions
    ]
    return table(["Setting", "Default", "Valid values", "What it does", "Broker's setting"], rows)


def _valid_values(definition: Definition) -> str:
    return definition.valid_values().replace("a whole number of", "integer,").replace("a whole number", "integer")


def _default(definition: Definition) -> str:
    if definition.derived_from:
        return "from " + ", ".join(f"`{name}`" for name, _ in definition.derived_from)
    return _code(definition.default)


def _code(text: str | None) -> str:
    if text is None:
        return "not set"
    if text in (str(INT_MAX), str(LONG_MAX)):
        return f"`{text}` (no limit)"
    return f"`{text}`" if text else "empty"


def _kafka_only() -> str:
    refused = [
        [
            f"`{key}`",
            unsupported.feature,
            ", ".join(_code(value) for value in unsupported.harmless if value) or "not set",
        ]
        for key, unsupported in UNSUPPORTED.items()
    ]
    features: dict[str, list[str]] = {}
    for prefix, feature in WITHOUT_EFFECT_PREFIXES.items():
        features.setdefault(feature, []).append(_prefix(prefix))
    for key, feature in WITHOUT_EFFECT.items():
        features.setdefault(feature, []).append(f"`{key}`")
    waiting = [[feature, ", ".join(names)] for feature, names in sorted(features.items())]
    meaningless = [_prefix(prefix) for prefix in MEANINGLESS_PREFIXES] + [f"`{key}`" for key in sorted(MEANINGLESS)]
    stored = [[f"`{key}`", _default(each)] for key, each in sorted(INERT_DEFINITIONS.items()) if key not in UNSUPPORTED]
    translated = [[f"`{key}`", ", ".join(f"`{name}`" for name in names)] for key, names in TRANSLATED.items()]
    return f"""## Kafka's settings with another name

{table(["Setting", "Lowers the default of"], translated)}
## Kafka's settings that are refused

These settings request features that Millstream does not have yet. The broker does not start with them, except with the
values in the last column, which do not need the feature. To start without the feature, list the setting in
`ignore.unsupported.settings`.

Java providers, trust managers and token validators are only refused if a listener would use them, and get a warning
otherwise. So do providers that are chosen for speed, such as Conscrypt.

{table(["Setting", "Feature", "Accepted values"], refused)}
## Kafka's settings without effect

These are accepted, so that a configuration written for Kafka works. At the start, one warning names those that are set.

{table(["Subject", "Settings"], waiting)}
These concern parts that only Kafka has: {", ".join(meaningless)}.

Tools can change these while the broker runs, and read them back:

{table(["Setting", "Default"], stored)}"""


def _prefix(prefix: str) -> str:
    has_exceptions = any(name.startswith(prefix) for name in BROKER_DEFINITIONS)
    return f"`{prefix}*`" + (" (except those described above)" if has_exceptions else "")
