"""Partitions as share groups read them, on their leaders (KIP-932, queues for Kafka).

    manager.py          ShareFetch and ShareAcknowledge
    record_locks.py     the rules: which member gets which records, how long, and what becomes of them
    delivery_limit.py   when a record that keeps coming back is given up
    share_partition.py  one partition as one group reads it: applies the rules, and stores the results
    delivery_delays.py  jobs that are not due yet: reads when they are (due_times.py), and waits (delayed_records.py)
    dead_letters.py     records that a group gives up: writes them to its dead letter queue (dead_letter_queues.py)
    deletion_watch.py   jobs that the topic deletes or compacts away (holes.py): reports them, also without members
    sessions.py         sessions and acknowledgements of members
    log_reader.py       reads the log, and finds what a group must not get

Read `record_locks.py` first, then `share_partition.py` and `manager.py`.

The groups themselves are in `groups/share`. A node imports this package when it is first needed.
"""

from millstream.broker.share_partitions.dead_letter_queues import DeadLetterQueues
from millstream.broker.share_partitions.manager import SharePartitionManager

__all__ = ["DeadLetterQueues", "SharePartitionManager"]
