"""What a benchmark measures: the brokers, the size of the topic, and when records reach the disk.

These facts are requested from the brokers. A fact that they do not provide is reported as unknown.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from millstream import __version__
from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.bench.cluster import CLIENT_ID, wait_for_leaders
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse

NO_LIMIT = str(2**63 - 1)
UNKNOWN_DURABILITY = "unknown: the brokers do not show their settings"
# Only Millstream has this setting.
_FLUSH = "flush"
_FLUSH_MODES = {
    "commit": "synced to disk before the acknowledgement (flush=commit)",
    "interval": "page cache, synced at intervals (flush=interval)",
    "os": "page cache, not synced (flush=os)",
}

Settings = Mapping[str, str | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The cluster and topic under test.

    None means unknown. The protocol has no request for a broker's release; `metadata_version` comes closest."""

    is_millstream: bool | None
    metadata_version: int | None
    brokers: int
    leaders: int  # brokers that lead partitions of the topic
    partitions: int
    replicas: int  # this and `in_sync_replicas` are the minimum over all partitions
    in_sync_replicas: int
    min_insync_replicas: int | None
    durability: str
    topic_is_new: bool
    topic_is_temporary: bool


def describe_target(client: Client, topic: str, *, is_new: bool, is_temporary: bool) -> Target:
    wait_for_leaders(client, topic)
    partitions = client.topics([topic])[0].partitions
    leaders = sorted({partition.leader_id for partition in partitions})
    of_topic = _settings(client, ResourceType.TOPIC, topic, ["min.insync.replicas", "flush.messages", "flush.ms"])
    # Every broker has `num.partitions`, so an empty result means that the settings were not shown.
    of_brokers = [_settings(client, ResourceType.BROKER, str(each), [_FLUSH, "num.partitions"]) for each in leaders]
    minimum = of_topic.get("min.insync.replicas") or ""
    return Target(
        is_millstream=all(_FLUSH in settings for settings in of_brokers) if all(of_brokers) else None,
        metadata_version=_metadata_version(client),
        brokers=len(client.retry(client.brokers)),
        leaders=len(leaders),
        partitions=len(partitions),
        replicas=min(len(partition.replica_nodes) for partition in partitions),
        in_sync_replicas=min(len(partition.isr_nodes) for partition in partitions),
        min_insync_replicas=int(minimum) if minimum.isdecimal() else None,
        durability="; ".join(sorted({durability_of(settings, of_topic) for settings in of_brokers})),
        topic_is_new=is_new,
        topic_is_temporary=is_temporary,
    )


def durability_of(broker: Settings, topic: Settings) -> str:
    """When a broker syncs records. For other brokers than Millstream, it only repeats what their settings say."""
    mode = broker.get(_FLUSH)
    if mode == "commit" or (mode and topic.get("flush.messages") != "1"):
        return _FLUSH_MODES.get(mode, f"flush={mode}")
    if not broker or not topic.get("flush.messages"):
        return UNKNOWN_DURABILITY
    if topic["flush.messages"] == "1":
        return "synced to disk before the acknowledgement (flush.messages=1)"
    limits = [f"{key}={topic[key]}" for key in ("flush.messages", "flush.ms") if topic.get(key) not in (None, NO_LIMIT)]
    return f"synced at intervals ({', '.join(limits)})" if limits else "no sync is set (flush.messages, flush.ms)"


def may_be_compacted(client: Client, topic: str) -> bool:
    """Whether the topic is compacted, or its `cleanup.policy` is unknown."""
    policy = _settings(client, ResourceType.TOPIC, topic, ["cleanup.policy"]).get("cleanup.policy")
    return policy is None or "compact" in policy


def _settings(client: Client, kind: ResourceType, name: str, keys: list[str]) -> Settings:
    """Some settings of a resource.

    Empty if the broker lacks DescribeConfigs or refuses the request. The benchmark can run without the settings."""
    try:
        return {config.name: config.value for config in describe_configs(client, kind, name, keys=keys)}
    except (ClientError, KafkaError):
        return {}


def _metadata_version(client: Client) -> int | None:
    request = ApiVersionsRequest(client_software_name=CLIENT_ID, client_software_version=__version__)
    features = client.send_to_any(request, ApiVersionsResponse).finalized_features
    return next((feature.max_version_level for feature in features if feature.name == "metadata.version"), None)
