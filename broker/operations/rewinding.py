"""Moves the positions of groups back to the end of logs that a mirror or a restore has shortened.

New records get the offsets of the lost ones. A group would skip them if its offset stayed beyond the end, or if these
offsets stayed marked as finished jobs. So positions must be rewound before the log grows again.

After a crash or a restore, a group lists its former members until their sessions expire. The requests with which tools
reset offsets refuse such a group. So this module commits in a transaction then, and changes share states at the share
coordinator, which needs CLUSTER_ACTION.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.client.groups import list_groups
from millstream.broker.client.offsets import HAS_MEMBERS, CommittedOffset, commit_each, committed_in_full, end_offsets
from millstream.broker.client.share_groups import started_partitions
from millstream.broker.client.transactional_producer import TransactionalProducer
from millstream.protocol import ErrorCode, KafkaError, Request, Response, TopicPartition
from millstream.protocol.messages import share_group_state as messages
from millstream.protocol.messages.groups import SHARE_PROTOCOL, ListedGroup
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse

_OFFSETS_TOPIC = "__consumer_offsets"
# The delivery states ACKNOWLEDGED and ARCHIVED.
_FINISHED = (2, 4)

_IsBeyond = Callable[[TopicPartition, int], bool]


class Rewound(NamedTuple):
    """A position that was beyond `end`. For a share group, `former` is the offset after its last marked job."""

    group: str
    partition: TopicPartition
    former: int
    end: int


def rewind_positions(
    client: Client,
    ends: Mapping[TopicPartition, int],
    *,
    groups: Collection[str] | None = None,
    may_grow: bool = False,
    dry_run: bool = False,
) -> list[Rewound]:
    """Move each position beyond `ends` back to that offset, in `groups` or in all groups. Returns these positions.

    If the logs `may_grow` meanwhile, a position stays once its log has reached it: its group may have read that far.
    Raises ClientError or KafkaError, also if some groups have no coordinator. The call can then be repeated."""

    def is_beyond(one: TopicPartition, position: int) -> bool:
        if one not in ends or position <= ends[one]:
            return False
        return not may_grow or position > end_offsets(client, [one])[one]

    found = []
    for group in client.retry(lambda: _all_groups(client)):
        if groups is None or group.group_id in groups:
            rewind = _rewind_jobs if group.group_type.lower() == SHARE_PROTOCOL else _rewind_offsets
            found += rewind(client, group.group_id, ends, is_beyond, dry_run=dry_run)
    return found


def _all_groups(client: Client) -> list[ListedGroup]:
    """ListGroups silently leaves out the groups of a partition that has no leader, or is getting a new one."""
    views = [_leader_epochs(client, node_id) for node_id in client.brokers()]
    groups = list_groups(client)
    views += [_leader_epochs(client, node_id) for node_id in client.brokers()]
    if any(view != views[0] for view in views):
        raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"the leaders of {_OFFSETS_TOPIC} are changing")
    return groups


def _leader_epochs(client: Client, node_id: int) -> dict[int, int]:
    """Of the offsets topic, by partition, as one broker knows them. Raises KafkaError if a leader is missing."""
    request = MetadataRequest(topics=[MetadataRequestTopic(name=_OFFSETS_TOPIC)], allow_auto_topic_creation=False)
    [topic] = client.broker(node_id).send(request, MetadataResponse).topics
    if offline := [each.partition_index for each in topic.partitions if each.leader_id < 0]:
        raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"{_OFFSETS_TOPIC}-{min(offline)} has no leader")
    return {each.partition_index: each.leader_epoch for each in topic.partitions}


def _rewind_offsets(
    client: Client, group: str, ends: Mapping[TopicPartition, int], is_beyond: _IsBeyond, *, dry_run: bool
) -> list[Rewound]:
    committed = committed_in_full(client, group)
    changes = {
        one: CommittedOffset(ends[one], metadata=each.metadata)
        for one, each in committed.items()
        if is_beyond(one, each.offset)
    }
    if changes and not dry_run:
        try:
            commit_each(client, group, changes)
        except KafkaError as error:
            if error.code not in HAS_MEMBERS:
                raise
            # The leaders of other partitions may do the same now, and must not fence this producer.
            transactional_id = "millstream-rewind-{}-{}".format(*min(changes))
            TransactionalProducer(client, transactional_id).commit_with_offsets(group, changes)
    return [Rewound(group, one, committed[one].offset, ends[one]) for one in sorted(changes)]


def _rewind_jobs(
    client: Client, group: str, ends: Mapping[TopicPartition, int], is_beyond: _IsBeyond, *, dry_run: bool
) -> list[Rewound]:
    found = []
    for one, topic_id in sorted(started_partitions(client, group).items()):
        if one in ends and is_beyond(one, (state := _ShareState(client, group, topic_id, one[1])).end):
            found.append(Rewound(group, one, state.end, ends[one]))
            if not dry_run:
                state.cut(ends[one])
    return found


class _ShareState:
    """What the share coordinator has stored for one group and partition."""

    def __init__(self, client: Client, group: str, topic_id: bytes, index: int) -> None:
        self._client, self._group, self._topic_id, self._index = client, group, topic_id, index
        self._leader_epoch = 0
        self._stored = client.retry(self._read)

    @property
    def end(self) -> int:
        """The first offset about which the state says nothing."""
        return max([self._stored.start_offset, *(each.last_offset + 1 for each in self._stored.state_batches)])

    def cut(self, end: int) -> None:
        """Forget the jobs from `end` on. A write cannot remove marks, so the state is replaced.

        If the second step fails, finished jobs after the start offset run again."""
        start_offset = min(self._stored.start_offset, end)
        kept = [
            messages.StateBatch(
                first_offset=each.first_offset,
                last_offset=min(each.last_offset, end - 1),
                delivery_state=each.delivery_state,
                delivery_count=each.delivery_count,
            )
            for each in self._stored.state_batches
            if each.first_offset < end
        ]
        self._client.retry(lambda: self._initialize(start_offset))
        self._client.retry(lambda: self._write(start_offset, kept))

    def _read(self) -> messages.ReadShareGroupStateResponsePartitionResult:
        """A read stores its leader epoch. So it uses the highest stored one, which fences no leader of today."""
        wanted = messages.ReadShareGroupStateRequestPartitionData(partition=self._index)
        topics = [messages.ReadStateData(topic_id=self._topic_id, partitions=[wanted])]
        summary = self._ask(
            messages.ReadShareGroupStateSummaryRequest(group_id=self._group, topics=topics),
            messages.ReadShareGroupStateSummaryResponse,
        )
        wanted.leader_epoch = self._leader_epoch = max(self._leader_epoch, summary.leader_epoch)
        stored: messages.ReadShareGroupStateResponsePartitionResult = self._ask(
            messages.ReadShareGroupStateRequest(group_id=self._group, topics=topics),
            messages.ReadShareGroupStateResponse,
        )
        return stored

    def _initialize(self, start_offset: int) -> None:
        state = messages.InitializeShareGroupStateRequestPartitionData(
            partition=self._index, state_epoch=self._stored.state_epoch, start_offset=start_offset
        )
        topics = [messages.InitializeStateData(topic_id=self._topic_id, partitions=[state])]
        self._ask(
            messages.InitializeShareGroupStateRequest(group_id=self._group, topics=topics),
            messages.InitializeShareGroupStateResponse,
        )

    def _write(self, start_offset: int, batches: list[messages.StateBatch]) -> None:
        self._read()  # a new state has no leader epoch, and must fence the former leaders again
        finished = [each for each in batches if each.delivery_state in _FINISHED]
        change = messages.WriteShareGroupStateRequestPartitionData(
            partition=self._index,
            state_epoch=self._stored.state_epoch,
            leader_epoch=self._leader_epoch,
            start_offset=start_offset,
            delivery_complete_count=sum(each.last_offset - each.first_offset + 1 for each in finished),
            state_batches=batches,
        )
        topics = [messages.WriteStateData(topic_id=self._topic_id, partitions=[change])]
        self._ask(
            messages.WriteShareGroupStateRequest(group_id=self._group, topics=topics),
            messages.WriteShareGroupStateResponse,
        )

    def _ask(self, request: Request, response_class: type[Response]) -> Any:
        """Returns the result for the partition."""
        coordinator = self._client.share_coordinator(self._group, self._topic_id, self._index)
        response: Any = coordinator.send(request, response_class)
        [result] = response.results[0].partitions
        check(result.error_code, result.error_message, about=f"share group {self._group}")
        return result
