"""Changes settings of a running broker, which may be Apache Kafka."""

from __future__ import annotations

import time
from collections.abc import Mapping

from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    IncrementalAlterConfigsRequest,
)
from support.processes.raw_client import RawClient
from support.waiting import pause

DEADLINE_S = 60.0


def change_settings(
    client: RawClient, kind: ResourceType, name: str, settings: Mapping[str, str], *, applied_to: str = ""
) -> None:
    """Returns when the broker shows the new values: Kafka answers before it has applied them.

    For a default of all brokers, `name` is empty and `applied_to` is the id of this broker."""
    configs = [AlterableConfig(name=key, value=value) for key, value in settings.items()]
    resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
    [response] = client.call(IncrementalAlterConfigsRequest(resources=[resource]), version=1).responses
    assert response.error_code == ErrorCode.NONE, response
    asked = DescribeConfigsResource(
        resource_type=kind, resource_name=applied_to or name, configuration_keys=list(settings)
    )
    deadline_s = time.monotonic() + DEADLINE_S
    while True:
        [result] = client.call(DescribeConfigsRequest(resources=[asked]), version=4).results
        if {config.name: config.value for config in result.configs} == settings:
            return
        assert time.monotonic() < deadline_s, result
        pause()
