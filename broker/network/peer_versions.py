"""What a node learns from the ApiVersions response of another: its versions, and which node it is.

A caller names the newest version that it supports, and the request is sent in the newest version that both nodes
support. Nodes of two releases can therefore form one cluster. If there is no common version, the request fails,
and an error is logged once for each connection.

The response to a node has tagged fields. Kafka's own check in version 5 does not suit nodes without a cluster id.

    10000: the node id (32 bits), then the cluster id in UTF-8, which is empty if the node has none yet
    10010: its release, a space, and the oldest release beside which it runs

The request of a broker to another has one, too. With it, the broker is recognised on any listener (`NodeUsers`).

    10000: the incarnation id of its process
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field

from millstream import __version__
from millstream.broker.network.releases import PREVIOUS_RELEASE
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, ApiKey, PrivateApiKey
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.cluster import RELEASE_TAG

logger = logging.getLogger(__name__)

# The version of ApiVersions that nodes send: the first whose response includes features with a lowest level of 0.
API_VERSIONS_VERSION = 4
IDENTITY_TAG = 10_000
INCARNATION_BYTES = 16

Range = tuple[int, int]


class NoCommonVersion(Exception):
    """No version of an API is supported by both nodes. The message says which node to upgrade."""


@dataclass(slots=True)
class PeerVersions:
    """Inclusive version ranges by API key and by feature."""

    node: str
    ranges: Mapping[int, Range]
    features: Mapping[str, Range] = field(default_factory=dict)
    _logged: set[int] = field(default_factory=set)

    @classmethod
    def from_response(cls, node: str, response: ApiVersionsResponse) -> PeerVersions:
        return cls(
            node,
            {api.api_key: (api.min_version, api.max_version) for api in response.api_keys},
            {each.name: (each.min_version, each.max_version) for each in response.supported_features},
        )

    def common(self, key: int, oldest: int, newest: int) -> int:
        """The newest version that both nodes support. This node supports `oldest` to `newest`.

        Raises NoCommonVersion, and logs it the first time."""
        low, high = self.ranges.get(key, (0, -1))
        version = min(newest, high)
        if version < max(low, oldest):
            raise self._refusal(key, oldest, newest)
        return version

    def _refusal(self, key: int, oldest: int, newest: int) -> NoCommonVersion:
        low, high = self.ranges.get(key, (0, -1))
        theirs = f"only supports versions {low} to {high} of" if high >= 0 else "does not support"
        outdated = "this node" if low > newest else self.node
        problem = (
            f"{self.node} {theirs} {_name(key)}, and this node supports versions {oldest} to {newest}: "
            f"upgrade {outdated} first"
        )
        if key not in self._logged:
            self._logged.add(key)
            logger.error("%s", problem)
        return NoCommonVersion(problem)


def api_versions_request(incarnation_id: bytes = b"") -> ApiVersionsRequest:
    request = ApiVersionsRequest(client_software_name="millstream", client_software_version="node")
    if incarnation_id:
        request.unknown_tagged_fields = [(IDENTITY_TAG, incarnation_id)]
    return request


def incarnation_in(request: ApiVersionsRequest) -> bytes:
    """The incarnation id that the sender claims to have, or b""."""
    claimed = dict(request.unknown_tagged_fields or ()).get(IDENTITY_TAG, b"")
    return bytes(claimed) if len(claimed) == INCARNATION_BYTES and any(claimed) else b""


def identity_field(node_id: int, cluster_id: str) -> list[tuple[int, bytes]]:
    return [
        (IDENTITY_TAG, node_id.to_bytes(4) + cluster_id.encode()),
        (RELEASE_TAG, f"{__version__} {PREVIOUS_RELEASE}".encode()),
    ]


def identity_in(response: ApiVersionsResponse) -> tuple[int, str] | None:
    """The node id and the cluster id. None if the response is not that of a node."""
    packed = dict(response.unknown_tagged_fields or ()).get(IDENTITY_TAG)
    return None if packed is None else (int.from_bytes(packed[:4]), str(packed[4:], "utf-8", "replace"))


def release_in(response: ApiVersionsResponse) -> str:
    return str(dict(response.unknown_tagged_fields or ()).get(RELEASE_TAG, b""), "utf-8", "replace")


def _name(key: int) -> str:
    return (PrivateApiKey if key >= FIRST_PRIVATE_KEY else ApiKey)(key).name
