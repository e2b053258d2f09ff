"""Settings of a mirror, with the names and defaults of KIP-1279. Those of the connection are Kafka's client settings.

They are stored as text. Values of passwords are never shown.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Any
from urllib.parse import urlsplit

from millstream.broker.client.client import Bootstrap, parse_addresses
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import TABLE_TOPIC
from millstream.broker.client.sites import SITE_TOPIC, SITE_TOPICS
from millstream.broker.config import BrokerConfig, ConfigError, Definition
from millstream.broker.config.definition import (
    boolean,
    definitions_of,
    integer,
    listing,
    long,
    setting,
    string,
    unknown_name,
)
from millstream.broker.config.listeners import SECURITY_PROTOCOLS
from millstream.broker.security.client_config import client_security, with_kafka_keys
from millstream.broker.text.patterns import name_matcher
from millstream.broker.text.topic_names import SCHEMAS, topic_name_problem
from millstream.protocol import TopicPartition
from millstream.protocol.config_numbers import ConfigType
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import Compression

CLIENT_ID = "millstream-mirror"
STALLED_AFTER_ERROR_S = 5.0
# A copy that was complete less than this long ago does not count as behind, because a fetch may wait that long for new
# records.
PROMPT_S = 2.0
# How many compiled topic patterns are kept.
MATCHERS_MAX = 64
NO_REGISTRY = "this cluster has no schema registry. Set schema.registry.enable=true on each broker"
PREFIX = "mirror.topic.prefix"
TOKEN_URL = "sasl.oauthbearer.token.endpoint.url"
# Prefixes of the settings of a Kafka client that say how to connect. Others are refused, because they would have no
# effect.
_CONNECTION = ("security.protocol", "sasl.", "ssl.")
MERGE = "mirror.merge"
TARGET_ID = "mirror.target.cluster.id"
RENAMED_FROM = "mirror.renamed.from"
# The value of `acls.include` that selects no ACL, because no type of resource has this name.
NO_ACLS = "none"
# The settings that only outgoing mirrors have.
ONLY_OUTGOING = (MERGE, "compression.type", "linger.ms", TARGET_ID)
# A site's link is often metered, down, or long. Every consumer can read gzip. A transaction has the records of one
# fetch, and costs several round trips.
_MERGE_DEFAULTS = {
    "compression.type": "gzip",
    "linger.ms": "5000",
    "mirror.failed.retry.max.backoff.ms": "30000",
    "fetch.max.bytes": "8388608",
}
# The settings that would have no effect on a merging mirror.
_NOT_FOR_MERGE = (
    "groups.include",
    "groups.exclude",
    "acls.include",
    "topic.properties.exclude",
    "fetch.min.bytes",
    "fetch.response.max.bytes",
    "mirror.start.time",
    "mirror.start.records",
    "mirror.unclean.leader.election.enable",
)


@dataclass(frozen=True, kw_only=True)
class MirrorSettings:
    bootstrap_servers: tuple[str, ...] = listing((), "Brokers of the source as host:port. One that answers is enough.")
    topics_include: str = string(".*", "The topics to copy, as a regular expression for the whole name.")
    topics_exclude: str = string("__.*", "Topics that are not copied although topics.include matches.")
    groups_include: str = string(".*", "The groups whose committed offsets are copied.")
    groups_exclude: str = string("", "Groups whose offsets are not copied although groups.include matches.")
    # The default is narrower than KIP-1279's `.*`, which would also copy cluster ACLs. The source's administrators
    # would then become administrators here.
    acls_include: str = string(
        "topic|group|transactional-id",
        "The access control lists to copy: rules of the form type;name;operation;permission;principal;host, joined by "
        "`||`. Each part is a regular expression.",
    )
    topic_properties_exclude: tuple[str, ...] = listing(
        (
            "follower.replication.throttled.replicas",
            "leader.replication.throttled.replicas",
            "message.timestamp.type",
            "message.timestamp.difference.max.ms",
            "message.timestamp.before.max.ms",
            "message.timestamp.after.max.ms",
            "unclean.leader.election.enable",
            "min.insync.replicas",
            "mirror.*",
        ),
        "Topic settings that are not copied.",
    )
    fetch_min_bytes: int = integer(
        1, "How much the source collects before it answers. More saves requests on a metered link.", minimum=1
    )
    fetch_max_bytes: int = integer(
        1048576, "How much one answer has of each partition. A larger batch still passes.", minimum=1
    )
    fetch_response_max_bytes: int = integer(10485760, "How much one answer has of all partitions.", minimum=1)
    fetch_wait_max_ms: int = integer(1000, "How long the source waits for new records.", minimum=0, maximum=60000)
    fetch_backoff_ms: int = integer(1000, "The first pause after an error. It grows with each further one.", minimum=1)
    mirror_failed_retry_max_backoff_ms: int = integer(300000, "The longest pause between two attempts.", minimum=1)
    request_timeout_ms: int = integer(30000, "How long to wait for an answer of the source.", minimum=100)
    mirror_metadata_refresh_interval_ms: int = integer(
        60000, "How often new topics, partitions, settings and groups are looked for.", minimum=100
    )
    mirror_start_time: int | None = long(
        None,
        "New copies begin with the first record at or after this time. By default, they have all records.",
        unit="ms",
    )
    mirror_start_records: int | None = long(
        None, "New copies begin so many records before the end of each partition.", unit="records", minimum=0
    )
    mirror_replication_throttled_rate: int = long(
        2**63 - 1, "The maximum rate at which all nodes together copy.", unit="bytes per second", minimum=1
    )
    mirror_unclean_leader_election_enable: str = string(
        "false",
        "What happens when the source has lost committed records: with `true`, the copy deletes them, too. With "
        "`false`, the partition fails, and its copy keeps them.",
        choices=("true", "false"),
    )

    schema_registry_url: str = string(
        "",
        "The schema registry of the other cluster. Its schemas are copied with their ids, or those of this cluster to "
        "it.",
    )
    schema_registry_basic_auth_user_info: str = setting(ConfigType.PASSWORD, "", "The login there, as USER:PASSWORD.")

    mirror_direction: str = string(
        "in",
        "With `out`, topics of this cluster are copied to the other one.",
        choices=("in", "out"),
    )

    mirror_merge: bool = boolean(
        False, "With `true`, an outgoing mirror appends to topics that other sites write, too. It cannot be changed."
    )
    mirror_target_cluster_id: str = string(
        "", "The only cluster to which an outgoing mirror sends. By default, that is the first one that has answered."
    )
    mirror_renamed_from: tuple[str, ...] = listing(
        (), "The former names of a merging mirror. It does not send again what it has sent under them."
    )
    compression_type: str = string(
        "producer",
        "The codec with which an outgoing mirror sends records. With `producer`, they keep theirs.",
        choices=("producer", "none", "gzip", "snappy", "lz4", "zstd"),
    )
    linger_ms: int = integer(
        0, "How long an outgoing mirror collects a few new records after a transaction.", minimum=0, maximum=3_600_000
    )

    mirror_topic_prefix: str = string(
        "",
        "Copies have the names of their sources after this prefix, such as `east.`. It cannot be changed later.",
    )

    # --- the connection -----------------------------------------------------------------------------------------

    # All settings as text, for the client. They can have passwords.
    texts: Mapping[str, str] = field(repr=False)

    @cached_property
    def connection(self) -> dict[str, str]:
        """The client settings, with Kafka's keys in place of librdkafka's. Raises ConfigError."""
        return with_kafka_keys({name: self.texts[name] for name in filter(is_of_connection, self.texts)}, "the mirror")

    @cached_property
    def bootstrap(self) -> Bootstrap:
        """How a client connects to the other cluster. Raises ConfigError or ClientError."""
        return Bootstrap(
            parse_addresses(",".join(self.bootstrap_servers)),
            self.request_timeout_ms / 1000,
            client_security(self.connection, "the mirror"),
            CLIENT_ID,
        )

    @cached_property
    def includes_topic(self) -> Callable[[str], bool]:
        """A function that tests by name whether a topic is copied. Raises KafkaError INVALID_REGULAR_EXPRESSION."""
        return topic_matcher(self.texts)

    @property
    def codec(self) -> Compression | None:
        """The codec of `compression.type`. None if records keep theirs."""
        return None if self.compression_type == "producer" else Compression[self.compression_type.upper()]

    def table_topic(self, name: str) -> str:
        """The topic at the target in which the outgoing mirror `name` notes what it has sent."""
        return (SITE_TOPIC if self.mirror_merge else TABLE_TOPIC).format(name)

    @cached_property
    def includes_group(self) -> Callable[[str], bool]:
        return matcher(self.groups_include, self.groups_exclude)

    @property
    def copies_only_topics(self) -> bool:
        """Whether the mirror selects no group and no ACL. It then needs no permission on the other cluster itself."""
        return not self.groups_include and self.acls_include == NO_ACLS

    @cached_property
    def excludes_setting(self) -> Callable[[str], bool]:
        """A function that tests by name whether a topic setting is excluded from copying."""
        return matcher(",".join(self.topic_properties_exclude), "")

    def stalled_s(self, problem: str) -> float:
        """The seconds without progress after which an incomplete partition counts as stalled.

        It is the sum of fetch.wait.max.ms, linger.ms and request.timeout.ms. A known `problem` leaves out linger.ms,
        and caps the timeout at STALLED_AFTER_ERROR_S."""
        timeout_s = self.request_timeout_ms / 1000
        rest_s = min(timeout_s, STALLED_AFTER_ERROR_S) if problem else timeout_s + self.linger_ms / 1000
        return self.fetch_wait_max_ms / 1000 + rest_s

    @property
    def other_side(self) -> str:
        """What messages call the other cluster."""
        return "target" if self.mirror_direction == "out" else "source"

    def target_name(self, topic: str) -> str:
        """The name that the copy of this topic has."""
        return self.mirror_topic_prefix + topic

    def source_name(self, target: str) -> str:
        """The name at the source of the topic whose copy is called `target`."""
        return target.removeprefix(self.mirror_topic_prefix)

    def at_target(self, partition: TopicPartition) -> TopicPartition:
        return self.target_name(partition[0]), partition[1]

    def at_source(self, partition: TopicPartition) -> TopicPartition:
        return self.source_name(partition[0]), partition[1]


DEFINITIONS: Mapping[str, Definition] = definitions_of(MirrorSettings)


def topic_matcher(texts: Mapping[str, str]) -> Callable[[str], bool]:
    """Returns `includes_topic` for these settings, of which the others need not be valid on this node."""
    include, exclude, registry, is_merging = (
        DEFINITIONS[name].parse(texts.get(name, DEFINITIONS[name].default or ""))
        for name in ("topics.include", "topics.exclude", "schema.registry.url", "mirror.merge")
    )
    # If schemas are copied, the registry's topic is excluded, because the receiving registry writes it itself.
    excluded = [str(exclude), re.escape(SCHEMAS)] if registry else [str(exclude)]
    if is_merging:  # both kinds of topics have one writer
        excluded += [re.escape(SCHEMAS), SITE_TOPICS.pattern]
    return _kept_matcher(str(include), ",".join(excluded))


@lru_cache(MATCHERS_MAX)
def _kept_matcher(include: str, exclude: str) -> Callable[[str], bool]:
    return matcher(include, exclude)


def matcher(include: str, exclude: str) -> Callable[[str], bool]:
    """Returns a function that tests whether a name matches `include` and not `exclude`.

    Each of the two may have several regular expressions, joined by commas."""
    wanted, unwanted = map(_matchers, (include, exclude))
    return lambda name: any(matches(name) for matches in wanted) and not any(matches(name) for matches in unwanted)


def _matchers(text: str) -> list[Callable[[str], bool]]:
    return [name_matcher(each.strip()) for each in text.split(",") if each.strip()]


def parse_settings(texts: Mapping[str, str]) -> MirrorSettings:
    """Parse and check the settings of a mirror. Raises ConfigError with a sentence for the user."""
    values: dict[str, Any] = {}
    for name, text in texts.items():
        require_known(name)
        if name in DEFINITIONS:
            values[DEFINITIONS[name].attribute] = DEFINITIONS[name].parse(text)
    for name, text in _MERGE_DEFAULTS.items() if values.get("mirror_merge") else ():
        values.setdefault(DEFINITIONS[name].attribute, DEFINITIONS[name].parse(text))
    for definition in DEFINITIONS.values():
        if definition.default is None:
            values.setdefault(definition.attribute, None)
        else:
            values.setdefault(definition.attribute, definition.read(definition.default))
    settings = MirrorSettings(texts=texts, **values)
    if not settings.bootstrap_servers:
        raise ConfigError(
            "bootstrap.servers is missing: the address of a broker of the source", key="bootstrap.servers"
        )
    _require_effect(settings)
    prefix = settings.mirror_topic_prefix
    if prefix and (prefix.startswith("__") or topic_name_problem(f"{prefix}x") is not None):
        raise ConfigError(
            "mirror.topic.prefix is the beginning of topic names, such as 'east.'. It has ASCII letters, digits, '.', "
            f"'_' and '-', and does not begin with '__'. This is {prefix!r}",
            key=PREFIX,
        )
    # Refuse a login in the URL, because the URL is shown to users and passwords must not be.
    if "@" in settings.schema_registry_url:
        raise ConfigError(
            "give the login in schema.registry.basic.auth.user.info, as USER:PASSWORD, and not in the address",
            key="schema.registry.url",
        )
    if texts.get("security.protocol", "PLAINTEXT") not in SECURITY_PROTOCOLS:
        raise ConfigError(f"security.protocol must be one of {', '.join(SECURITY_PROTOCOLS)}", key="security.protocol")
    try:
        _ = settings.bootstrap, settings.includes_topic
    except KafkaError as error:
        raise ConfigError(error.message, key=None) from None
    except ClientError as error:
        raise ConfigError(str(error), key=None) from None
    return settings


def _require_effect(settings: MirrorSettings) -> None:
    """Raises ConfigError for a setting that this kind of mirror would ignore."""
    for name in settings.texts:
        if name in ONLY_OUTGOING and settings.mirror_direction != "out":
            raise ConfigError(f"{name} is only for mirrors that copy to another cluster (--to)", key=name)
        if name in _NOT_FOR_MERGE and settings.mirror_merge:
            raise ConfigError(f"{name} has no effect on a merging mirror, which only appends records", key=name)
    if settings.mirror_renamed_from and not settings.mirror_merge:
        raise ConfigError(f"{RENAMED_FROM} is only for merging mirrors", key=RENAMED_FROM)
    if settings.mirror_merge and settings.schema_registry_url:
        raise ConfigError(
            "a merging mirror copies no schemas, because the registries of two sites give one id to different schemas. "
            "Copy those of the centre to the site instead, with an incoming mirror",
            key="schema.registry.url",
        )


def require_named_token(settings: MirrorSettings, config: BrokerConfig) -> None:
    """Raises ConfigError if the mirror's OAuth token URL is a `file:` URL other than the one in the node's settings.

    The file's content is sent to the other cluster. Users who may create mirrors could otherwise read any file."""
    url = settings.texts.get(TOKEN_URL, "")
    if urlsplit(url).scheme == "file" and url != config.sasl_oauthbearer_token_endpoint_url:
        raise ConfigError(
            f"a mirror can only send a token from a file that the configuration of each node names: {TOKEN_URL}={url}",
            key=TOKEN_URL,
        )


def require_known(name: str) -> None:
    """Raises ConfigError if no mirror has a setting with this name."""
    if name not in DEFINITIONS and not is_of_connection(name):
        raise unknown_name(name, [*DEFINITIONS, "security.protocol", "sasl.mechanism"], "setting of a mirror")


def is_of_connection(name: str) -> bool:
    return name.startswith(_CONNECTION)
