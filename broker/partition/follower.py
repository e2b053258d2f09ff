"""The follower role of a partition."""

from __future__ import annotations

from collections.abc import Callable

from millstream.broker.event_loop.callbacks import ignore

# The `unclean_leader_epoch` that accepts any truncation.
ANY_EPOCH = 2**31 - 1


class FollowerRole:
    """The state of a partition while it follows one leader in one leader epoch. Each new epoch gets a new object.

    `on_stored` is called when the end of the log became durable, was truncated, or could not be written.
    `on_deletion_stored` is called when a new start of the log became durable.
    `unclean_leader_epoch` is the epoch of the last unclean election. Committed records may be truncated only if they
    are from an earlier epoch.
    """

    __slots__ = (
        "has_all",
        "is_in_sync",
        "is_stalled",
        "leader_epoch",
        "leader_id",
        "on_deletion_stored",
        "on_stored",
        "refused_truncations",
        "shared_end_offset",
        "unclean_leader_epoch",
    )

    def __init__(self, leader_id: int, leader_epoch: int, unclean_leader_epoch: int = ANY_EPOCH) -> None:
        self.leader_id = leader_id
        self.leader_epoch = leader_epoch
        self.unclean_leader_epoch = unclean_leader_epoch
        # Whether this replica had every committed record, according to the leader's last response.
        self.has_all = False
        # Whether the metadata has this replica in the ISR, and whether its fetches have made no progress for long.
        self.is_in_sync = True
        self.is_stalled = False
        # How often this replica has refused to truncate committed records that the leader lacks.
        self.refused_truncations = 0
        # After such a refusal: the end of the records that both logs have. The next fetch acknowledges only those.
        self.shared_end_offset: int | None = None
        self.on_stored: Callable[[], None] = ignore
        self.on_deletion_stored: Callable[[], None] = ignore
