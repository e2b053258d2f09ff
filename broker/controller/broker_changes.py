"""Changes of brokers and partition leaders, as the active controller proposes them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence

from millstream.broker.controller.leadership import unclean_elections
from millstream.broker.controller.proposals import Proposals
from millstream.broker.event_loop.background import shared
from millstream.broker.metadata import MetadataImage, MetadataRecord, name_partitions
from millstream.broker.metadata_log import LeadershipWatch
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

# A log line names at most this many partitions.
NAMED_PARTITIONS_MAX = 10


class BrokerChanges:
    """Proposes changes of brokers and leaders, but only while a majority of the voters is connected.

    Without a majority, this node may be the one that is cut off, so healthy brokers seem to have failed. Its proposal
    could stay in the log, and be committed by a later controller. That would remove replicas from an in-sync set
    although they still have all records."""

    def __init__(self, proposals: Proposals, watch: LeadershipWatch) -> None:
        self._proposals = proposals
        self._watch = watch
        # Unclean elections since this process started.
        self.unclean_election_count = 0

    @property
    def image(self) -> MetadataImage:
        """The image to decide on. Do not await between reading it and proposing the records."""
        return self._proposals.image

    @property
    def has_majority(self) -> bool:
        return self._proposals.can_commit_without(self._watch.lost)

    def keeps_majority_without(self, node_id: int) -> bool:
        """Brokers that are not active do not count either, because they may be stopping."""
        inactive = (each.node_id for each in self.image.brokers.values() if not each.is_active)
        return self._proposals.can_commit_without({node_id, *inactive, *self._watch.lost})

    def propose(self, records: Sequence[MetadataRecord]) -> asyncio.Future[None]:
        """Propose records, if a majority of the voters is connected.

        The returned future is shared: await it through `shared`. Raises KafkaError."""
        if not self.has_majority:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "a majority of the controllers is not connected")
        self.note_unclean_elections(self.image, records)
        return self._proposals.submit_all(records)

    async def commit(self, records: Sequence[MetadataRecord]) -> None:
        """Propose records, and return when they are applied. Raises KafkaError."""
        await shared(self.propose(records))

    def submit(self, records: Sequence[MetadataRecord], failure: str) -> bool:
        """Propose records that no request waits for. Returns False and logs `failure` if they cannot be proposed."""
        try:
            self.propose(records).add_done_callback(_log_failure)
            return True
        except KafkaError as error:
            # NOT_CONTROLLER is no reason to warn: the next controller makes the same decision.
            level = logging.INFO if error.code is ErrorCode.NOT_CONTROLLER else logging.WARNING
            logger.log(level, "%s: %s", failure, error.message)
            return False

    def note_unclean_elections(self, image: MetadataImage, records: Sequence[MetadataRecord]) -> None:
        elected = unclean_elections(image, records)
        if not elected:
            return
        self.unclean_election_count += len(elected)
        logger.warning(
            "unclean leader election: %d partitions get a leader that was not in sync, and may lose acknowledged "
            "records: %s",
            len(elected),
            name_partitions(elected, NAMED_PARTITIONS_MAX),
        )


def _log_failure(future: asyncio.Future[None]) -> None:
    """Log the failure of a change that no request waits for. The next controller makes the same decision."""
    if not future.cancelled() and future.exception() is not None:
        logger.info("a change of brokers or partition leaders was not committed: %s", future.exception())
