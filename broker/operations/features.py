"""Raises or lowers the feature levels of a cluster, such as metadata.version."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.operations.plan import SILENT, Plan, Report, Result
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse

UPGRADE, SAFE_DOWNGRADE = 1, 2
METADATA_VERSION = "metadata.version"


@dataclass(frozen=True, slots=True, kw_only=True)
class LevelChange(Plan):
    levels: Mapping[str, int]
    upgrade_type: int

    def validate(self, client: Client) -> None:
        self._send(client, validate_only=True)

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        self._send(client, validate_only=False)
        return Result(None)

    def _send(self, client: Client, *, validate_only: bool) -> None:
        updates = [
            FeatureUpdateKey(feature=name, max_version_level=level, upgrade_type=self.upgrade_type)
            for name, level in self.levels.items()
        ]
        if updates:
            request = UpdateFeaturesRequest(feature_updates=updates, validate_only=validate_only)
            response = client.send_to_any(request, UpdateFeaturesResponse)
            check(response.error_code, response.error_message, about="no level was changed")


def plan_levels(client: Client, levels: Mapping[str, int], *, is_upgrade: bool) -> LevelChange:
    """Has the change validated."""
    upgrade_type = UPGRADE if is_upgrade else SAFE_DOWNGRADE
    is_final = is_upgrade and METADATA_VERSION in levels
    losses = ["A release that lacks this level cannot start afterwards."] if is_final else []
    plan = LevelChange(title="Change the feature levels", losses=losses, levels=levels, upgrade_type=upgrade_type)
    plan.validate(client)
    return plan
