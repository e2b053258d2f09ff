"""Logs that an upgrade of the cluster is unfinished."""

from __future__ import annotations

import logging

from millstream.broker.health.upgrade import nodes_behind, upgrade_note
from millstream.broker.metadata import FIRST_LEVEL, METADATA_VERSION, MetadataImage, finalized

logger = logging.getLogger(__name__)


class UpgradeLog:
    """Logs once that some brokers run an older release, and once that metadata.version can be raised."""

    def __init__(self) -> None:
        # For each note that was logged, whether it was about older brokers.
        self._logged: set[bool] = set()

    def check(self, image: MetadataImage) -> None:
        """Call it only with current metadata. While a node replays its log, the levels are those of the past."""
        newest = {
            node_id: broker.features.get(METADATA_VERSION, (FIRST_LEVEL, FIRST_LEVEL))[1]
            for node_id, broker in image.brokers.items()
        }
        note, has_older = upgrade_note(finalized(image)[METADATA_VERSION], newest), bool(nodes_behind(newest))
        if note and has_older not in self._logged:
            self._logged.add(has_older)
            logger.warning("%s", note)
