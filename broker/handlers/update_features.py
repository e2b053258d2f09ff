"""UpdateFeatures (API key 57): raises the level of features for the whole cluster (KIP-584).

v0 cannot downgrade (like Kafka 4, this broker ignores its flag), v1 adds `validate_only` and the type of the upgrade
(KIP-778), v2 has no result for each feature. Either all updates of a request are made or none.

Not implemented:
- lowering metadata.version: refused, as in Kafka, because records of the higher level may already be written.
- features that Millstream lacks, such as eligible.leader.replicas.version: only level 0 is accepted. `kafka-features
  upgrade --release-version` tries to raise them too, so upgrade only metadata.version instead.
"""

from __future__ import annotations

from millstream.broker.controller import FeatureUpdate, UpgradeType
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.cluster import UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse

UPGRADE_TYPE_MIN_VERSION = 1
RESULTS_MAX_VERSION = 1


async def handle(services: Services, context: RequestContext, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse:
    require(services, context, ALTER_CLUSTER)
    has_type = context.api_version >= UPGRADE_TYPE_MIN_VERSION
    updates = await services.slices.run(_updates(request, has_type=has_type))
    try:
        await services.features.update(updates, validate_only=has_type and request.validate_only)
    except KafkaError as error:
        message = error.message
        if error.code is ErrorCode.INVALID_UPDATE_VERSION:
            message = f"The update failed for all features since the following feature had an error: {message}"
        return UpdateFeaturesResponse(error_code=error.code, error_message=message)
    response = UpdateFeaturesResponse(error_message=None)
    if context.api_version <= RESULTS_MAX_VERSION:
        # For no error, Kafka sends "NONE".
        response.results = [UpdatableFeatureResult(feature=each.name, error_message="NONE") for each in updates]
    return response


def _updates(request: UpdateFeaturesRequest, *, has_type: bool) -> Steps[list[FeatureUpdate]]:
    """One update for each feature. Of several for one feature the last counts, as in Kafka."""
    updates: dict[str, FeatureUpdate] = {}
    for asked in request.feature_updates:
        upgrade_type = asked.upgrade_type if has_type else int(UpgradeType.UPGRADE)
        updates[asked.feature] = FeatureUpdate(asked.feature, asked.max_version_level, upgrade_type)
        yield
    return list(updates.values())
