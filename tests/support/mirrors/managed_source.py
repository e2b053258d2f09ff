"""A proxy that makes a Millstream broker answer as a managed service: with other API versions, and at another address.

A service that gets a version which it does not offer closes the connection, and so does this proxy.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping

from millstream.protocol import ApiKey, ErrorCode, encode
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.api_versions import ApiVersionsResponse
from millstream.protocol.messages.configs import DescribeConfigsResourceResult
from support.mirrors.proxy import Proxied
from support.processes.proxy import Connection

Versions = Mapping[ApiKey, tuple[int, int]]

# As `kafka-broker-api-versions.sh` and clients have printed them, in public reports. Later releases may offer more.
# Azure Event Hubs: IBM/sarama#2470, oliveigah/klife#13, Azure/azure-event-hubs-for-kafka#69 and #209.
EVENT_HUBS: Versions = {
    ApiKey.PRODUCE: (3, 7),
    ApiKey.FETCH: (4, 6),
    ApiKey.LIST_OFFSETS: (0, 2),
    ApiKey.METADATA: (0, 5),
    ApiKey.OFFSET_COMMIT: (0, 3),
    ApiKey.OFFSET_FETCH: (0, 3),
    ApiKey.FIND_COORDINATOR: (0, 1),
    ApiKey.LIST_GROUPS: (0, 1),
    ApiKey.API_VERSIONS: (0, 1),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: (0, 0),
}
# Amazon MSK Serverless: tchiotludo/akhq#1113, up to OffsetForLeaderEpoch. It may have more APIs.
MSK_SERVERLESS: Versions = {
    ApiKey.PRODUCE: (7, 9),
    ApiKey.FETCH: (10, 12),
    ApiKey.LIST_OFFSETS: (5, 6),
    ApiKey.METADATA: (7, 11),
    ApiKey.OFFSET_COMMIT: (6, 8),
    ApiKey.OFFSET_FETCH: (5, 7),
    ApiKey.FIND_COORDINATOR: (2, 3),
    ApiKey.LIST_GROUPS: (2, 4),
    ApiKey.API_VERSIONS: (2, 3),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: (2, 4),
}
# Redpanda before 25.3: platformatic/kafka#51, and the handlers in its source.
REDPANDA: Versions = {
    ApiKey.PRODUCE: (0, 7),
    ApiKey.FETCH: (4, 11),
    ApiKey.LIST_OFFSETS: (0, 4),
    ApiKey.METADATA: (0, 7),
    ApiKey.OFFSET_COMMIT: (1, 7),
    ApiKey.OFFSET_FETCH: (1, 7),
    ApiKey.FIND_COORDINATOR: (0, 2),
    ApiKey.LIST_GROUPS: (0, 2),
    ApiKey.API_VERSIONS: (0, 3),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: (0, 4),
    ApiKey.DESCRIBE_CONFIGS: (0, 2),
    ApiKey.DESCRIBE_ACLS: (0, 1),
}


# A setting of topics that only Redpanda has.
REDPANDA_SETTING = "redpanda.remote.read"


class ManagedSource(Proxied):
    """Listens on `port`, which the broker at `target_port` must advertise."""

    def __init__(self, port: int, target_port: int, versions: Versions) -> None:
        self._versions = versions
        # Requests that the service would not understand.
        self.refused: list[tuple[int, int]] = []
        super().__init__("", port, target_port)
        self.changes[ApiKey.API_VERSIONS] = self._offer
        if versions is REDPANDA:
            self.changes[ApiKey.DESCRIBE_CONFIGS] = _add_setting

    def on_request(self, connection: Connection, data: bytes) -> None:
        key, version = struct.unpack_from(">hh", data)
        low, high = self._versions.get(key, (0, -1))
        if key == ApiKey.API_VERSIONS and version > high:
            connection.respond(data[4:8] + encode(ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION), 0))
        elif low <= version <= high:
            super().on_request(connection, data)
        else:
            self.refused.append((key, version))
            raise ConnectionResetError

    def _offer(self, _, ask):
        offered = ask()
        offered.unknown_tagged_fields = None  # the release of Millstream
        offered.api_keys = [each for each in offered.api_keys if each.api_key in self._versions]
        for each in offered.api_keys:
            each.min_version, each.max_version = self._versions[each.api_key]
        return offered


def _add_setting(_, ask):
    described = ask()
    for result in described.results:
        setting = DescribeConfigsResourceResult(name=REDPANDA_SETTING, value="false", config_source=ConfigSource.TOPIC)
        result.configs.append(setting)
    return described
