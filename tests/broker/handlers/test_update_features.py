"""UpdateFeatures, and the features in ApiVersions, also with a controller of an older release."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.raw_client import RawClient

from millstream.broker.handlers import APIS
from millstream.broker.metadata import (
    GROUP_VERSION,
    METADATA_VERSION,
    NEWEST_LEVEL,
    SHARE_VERSION,
    STREAMS_VERSION,
    SUPPORTED,
    TRANSACTION_VERSION,
)
from millstream.broker.network.request import RequestContext, Session
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse


@pytest.mark.parametrize("version", [3, 4, 5])
def test_api_versions_returns_supported_and_finalized_features(broker: BrokerProcess, version: int) -> None:
    request = ApiVersionsRequest(client_software_name="test", client_software_version="1")
    with RawClient(broker.bootstrap) as client:
        answer = client.call(request, version=version)
    supported = {each.name: (each.min_version, each.max_version) for each in answer.supported_features}
    finalized = {each.name: (each.min_version_level, each.max_version_level) for each in answer.finalized_features}
    # KAFKA-17492: Java clients that send version 3 refuse features with the level 0.
    assert supported == {name: levels for name, levels in SUPPORTED.items() if version > 3 or levels[0]}
    assert finalized == {
        METADATA_VERSION: (NEWEST_LEVEL, NEWEST_LEVEL),
        "kraft.version": (1, 1),
        TRANSACTION_VERSION: (2, 2),
        GROUP_VERSION: (1, 1),
        SHARE_VERSION: (2, 2),
        STREAMS_VERSION: (1, 1),
    }
    assert answer.finalized_features_epoch > 0


@pytest.mark.parametrize("version", [0, 1, 2])
def test_update_returns_the_same_results_as_kafka(broker: BrokerProcess, version: int) -> None:
    updates = [FeatureUpdateKey(feature=METADATA_VERSION, max_version_level=level) for level in (NEWEST_LEVEL, 99)]
    with RawClient(broker.bootstrap) as client:
        done = client.call(UpdateFeaturesRequest(feature_updates=updates[:1]), version=version)
        refused = client.call(UpdateFeaturesRequest(feature_updates=updates[1:]), version=version)
    assert (done.error_code, done.error_message) == (ErrorCode.NONE, None)
    results = [(each.feature, each.error_code, each.error_message) for each in done.results or []]
    assert results == ([] if version == 2 else [(METADATA_VERSION, 0, "NONE")])
    assert (refused.error_code, refused.results or []) == (ErrorCode.INVALID_UPDATE_VERSION, [])
    assert refused.error_message.startswith("The update failed for all features since the following feature had an er")


def test_unsupported_version_is_returned_when_the_controller_runs_an_older_release(scripted_node) -> None:
    node = scripted_node(peers=())
    services = node.services
    services.forwarder = OldController()  # type: ignore[assignment]
    node.finish(services.quorum.stop())
    context = RequestContext(ApiKey.UPDATE_FEATURES, 2, 1, Session("PLAINTEXT", "127.0.0.1"))
    answer = node.finish(APIS[ApiKey.UPDATE_FEATURES].handle(services, context, UpdateFeaturesRequest()))
    assert isinstance(answer, UpdateFeaturesResponse)
    assert answer.error_code == ErrorCode.UNSUPPORTED_VERSION
    assert answer.error_message == (
        "the controller runs an older release, which does not support UPDATE_FEATURES v2: upgrade it first"
    )


class OldController:
    """Forwards to a controller that does not support the API."""

    async def forward(self, *arguments: object, **how: Any) -> object:
        await asyncio.sleep(0)
        raise KafkaError(ErrorCode.UNSUPPORTED_VERSION)
