"""The nodes of the cluster, and the features that it uses."""

from __future__ import annotations

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.schema import (
    Array,
    Boolean,
    Int8,
    Int16,
    Int32,
    NullableString,
    Request,
    Response,
    String,
    Struct,
    field,
)

# A tagged field of this project: the node's release as text. It is in the ApiVersions response to Millstream's own
# client, and in the response to a DescribeCluster request that has this tag.
RELEASE_TAG = 10_010
# Our tagged field of a broker: the name of its machine, in UTF-8.
MACHINE_TAG = 10_002


class DescribeClusterRequest(Request, api=ApiKey.DESCRIBE_CLUSTER, versions=(0, 2), flexible_since=0):
    """DescribeCluster (API key 60): cluster id, controller and brokers (KIP-700).

    v1    endpoint_type: brokers (1) or controllers (2) (KIP-919)
    v2    fenced brokers on request (KIP-1073)
    """

    include_cluster_authorized_operations: Boolean = False
    endpoint_type: Int8 = field(since=1, default=1)
    include_fenced_brokers: Boolean = field(since=2)


class DescribeClusterResponse(Response, api=ApiKey.DESCRIBE_CLUSTER, versions=(0, 2), flexible_since=0):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = None
    endpoint_type: Int8 = field(since=1, default=1)
    cluster_id: String = ""
    controller_id: Int32 = -1
    brokers: Array[DescribeClusterBroker] = field()
    cluster_authorized_operations: Int32 = -0x8000_0000


class DescribeClusterBroker(Struct):
    broker_id: Int32 = 0
    host: String = ""
    port: Int32 = 0
    rack: NullableString = None
    is_fenced: Boolean = field(since=2)


class UpdateFeaturesRequest(Request, api=ApiKey.UPDATE_FEATURES, versions=(0, 2), flexible_since=0):
    """UpdateFeatures (API key 57): finalise feature levels (KIP-584).

    v1    validate_only, upgrade_type (KIP-778)
    v2    no results for single features
    """

    timeout_ms: Int32 = 60000
    feature_updates: Array[FeatureUpdateKey] = field()
    validate_only: Boolean = field(since=1)


class FeatureUpdateKey(Struct):
    feature: String = ""
    max_version_level: Int16 = 0
    allow_downgrade: Boolean = field(until=0)
    upgrade_type: Int8 = field(since=1, default=1)


class UpdateFeaturesResponse(Response, api=ApiKey.UPDATE_FEATURES, versions=(0, 2), flexible_since=0):
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: NullableString = ""
    results: Array[UpdatableFeatureResult] = field(until=1)


class UpdatableFeatureResult(Struct):
    feature: String = ""
    error_code: Int16 = 0
    error_message: NullableString = ""
