"""The group coordinator: members of groups, their assignments, and committed offsets.

    coordinator.py      the public interface
    administration.py   the requests of administrators
    offset_commits.py   commits offsets
    offset_requests.py  fetches and deletes offsets. offset_store.py has them, until offset_expiry.py ends them
    runtime.py          runs the code of a request on the `__consumer_offsets` partition that stores its group
    shard.py            the groups and offsets of one such partition
    group.py            a group of any protocol
    records.py          the format of the records

Each group protocol has a package with the same files: `heartbeat.py` (the requests of members), `group.py` (the state),
`member.py`, and `assignment.py` (who gets what).

    classic/     one member computes the assignment, in a rebalance.py. Each of the four requests has a file
    consumer/    the coordinator computes it (KIP-848). Members of the classic protocol can be in the same group
    share/       several members read the same partition (KIP-932)
    streams/     members get the tasks of a Kafka Streams application (KIP-1071)
    common/      is shared by the last three
"""

from millstream.broker.groups.coordinator import GroupCoordinator

__all__ = ["GroupCoordinator"]
