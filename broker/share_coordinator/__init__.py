"""The share coordinator (KIP-932): stores what share groups have finished, in the internal topic `__share_group_state`.

client.py         requests to it, from the leaders of partitions and from the group coordinator
coordinator.py    answers them
reminders.py      tells the leaders of partitions about groups, which may have no members
shard.py          the state of one partition of the topic, and its rules
records.py        the format of the records, which is Kafka's
state_batches.py  ranges of records with the same state
"""

from millstream.broker.share_coordinator.client import ShareStateClient, ShareSummary
from millstream.broker.share_coordinator.coordinator import ShareCoordinator
from millstream.broker.share_coordinator.records import NO_START_OFFSET, dump_record

__all__ = ["NO_START_OFFSET", "ShareCoordinator", "ShareStateClient", "ShareSummary", "dump_record"]
