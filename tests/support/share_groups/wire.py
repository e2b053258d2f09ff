"""Requests of share groups over the wire: those of members, and those of the partition's leader to the coordinator."""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Sequence
from typing import Any

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import share_fetch
from millstream.protocol.messages import share_group_state as messages
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.records import iterate_batches, read_records
from support.processes.raw_client import RawClient

SHARE_KEY = 2
# While a coordinator starts.
NOT_READY = (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR)
DECOMPRESSED_BYTES_MAX = 1 << 24

Batches = list[tuple[int, int, int, int]]


def topic_id_of(client: RawClient, topic: str) -> bytes:
    """Waits until the broker knows the topic."""
    ids: dict[str, bytes] = {}
    while topic not in ids:
        ids = {each.name: each.topic_id for each in client.call(MetadataRequest(topics=None), version=12).topics}
    return ids[topic]


class Leader(RawClient):
    """Sends the requests of a partition's leader, and of the group coordinator."""

    def __init__(self, bootstrap: str, topic: str, group: str = "workers") -> None:
        super().__init__(bootstrap)
        self.bootstrap = bootstrap
        self.group = group
        self.topic_id = topic_id_of(self, topic)
        self.find(f"{group}:{urlsafe_b64encode(self.topic_id).decode().rstrip('=')}:0")

    def find(self, key: str) -> ErrorCode:
        """Look up the coordinator. Waits until it is available."""
        while True:
            request = FindCoordinatorRequest(key_type=SHARE_KEY, coordinator_keys=[key])
            [found] = self.call(request, version=6).coordinators
            if found.error_code != ErrorCode.COORDINATOR_NOT_AVAILABLE:
                return ErrorCode(found.error_code)

    def _result(self, request: Any, version: int) -> Any:
        """The result of the only partition."""
        request.group_id = self.group
        while True:
            [topic] = self.call(request, version=version).results
            [result] = topic.partitions
            if result.error_code not in NOT_READY:
                return result

    def initialize(self, start_offset: int = 0, *, state_epoch: int = 1, partition: int = 0) -> ErrorCode:
        requested = messages.InitializeShareGroupStateRequestPartitionData(
            partition=partition, state_epoch=state_epoch, start_offset=start_offset
        )
        topic = messages.InitializeStateData(topic_id=self.topic_id, partitions=[requested])
        return ErrorCode(self._result(messages.InitializeShareGroupStateRequest(topics=[topic]), 0).error_code)

    def write(
        self, *batches: tuple[int, int, int, int], start_offset: int = 0, leader_epoch: int = 0, state_epoch: int = 1
    ) -> ErrorCode:
        requested = messages.WriteShareGroupStateRequestPartitionData(
            state_epoch=state_epoch,
            leader_epoch=leader_epoch,
            start_offset=start_offset,
            delivery_complete_count=0,
            state_batches=[
                messages.StateBatch(first_offset=first, last_offset=last, delivery_state=state, delivery_count=count)
                for first, last, state, count in batches
            ],
        )
        topic = messages.WriteStateData(topic_id=self.topic_id, partitions=[requested])
        return ErrorCode(self._result(messages.WriteShareGroupStateRequest(topics=[topic]), 1).error_code)

    def read(self, *, leader_epoch: int = 0) -> tuple[ErrorCode, int, Batches]:
        """Error, start offset and batches."""
        requested = messages.ReadShareGroupStateRequestPartitionData(leader_epoch=leader_epoch)
        topic = messages.ReadStateData(topic_id=self.topic_id, partitions=[requested])
        result = self._result(messages.ReadShareGroupStateRequest(topics=[topic]), 0)
        batches = [
            (each.first_offset, each.last_offset, each.delivery_state, each.delivery_count)
            for each in result.state_batches
        ]
        return ErrorCode(result.error_code), result.start_offset, batches

    def summary(self) -> tuple[int, int, int, int]:
        """Error, state epoch, leader epoch and start offset."""
        topic = messages.ReadStateData(
            topic_id=self.topic_id, partitions=[messages.ReadShareGroupStateRequestPartitionData()]
        )
        result = self._result(messages.ReadShareGroupStateSummaryRequest(topics=[topic]), 1)
        return result.error_code, result.state_epoch, result.leader_epoch, result.start_offset

    def delete(self) -> ErrorCode:
        partition = messages.DeleteShareGroupStateRequestPartitionData()
        topic = messages.DeleteStateData(topic_id=self.topic_id, partitions=[partition])
        return ErrorCode(self._result(messages.DeleteShareGroupStateRequest(topics=[topic]), 0).error_code)


class Member(RawClient):
    """A member of a share group, with a share session for one partition."""

    def __init__(
        self, bootstrap: str, topic: str, member_id: str, group: str = "workers", *, partition: int = 0
    ) -> None:
        super().__init__(bootstrap)
        self.partition = partition
        self.group = group
        self.member_id = member_id
        self.topic_id = topic_id_of(self, topic)
        self.epoch = 0

    def share_fetch(
        self,
        *acknowledged: tuple[int, int, Sequence[int]],
        max_records: int = 500,
        max_wait_ms: int = 0,
        is_strict: bool = False,
        is_renewal: bool = False,
        epoch: int | None = None,
    ) -> share_fetch.ShareFetchResponse:
        """`acknowledged`: first offset, last offset and types."""
        batches = [
            share_fetch.AcknowledgementBatch(first_offset=first, last_offset=last, acknowledge_types=list(types))
            for first, last, types in acknowledged
        ]
        partition = share_fetch.FetchPartition(partition_index=self.partition, acknowledgement_batches=batches)
        request = share_fetch.ShareFetchRequest(
            group_id=self.group,
            member_id=self.member_id,
            share_session_epoch=self.epoch if epoch is None else epoch,
            max_wait_ms=max_wait_ms,
            min_bytes=0 if is_renewal else 1,
            max_bytes=0 if is_renewal else 1 << 20,
            max_records=0 if is_renewal else max_records,
            batch_size=0 if is_renewal else max_records,
            share_acquire_mode=int(is_strict),
            is_renew_ack=is_renewal,
            topics=[share_fetch.FetchTopic(topic_id=self.topic_id, partitions=[partition])],
        )
        response: share_fetch.ShareFetchResponse = self.call(request, version=2)
        self._continue(response.error_code, epoch)
        return response

    def take(self, **limits: Any) -> Batches:
        """Fetch records. Returns the first and last offset and the delivery count of each range, and the partition's
        error."""
        response = self.share_fetch(**limits)
        assert response.error_code == ErrorCode.NONE, response
        return [
            (each.first_offset, each.last_offset, each.delivery_count, data.error_code)
            for topic in response.responses
            for data in topic.partitions
            for each in data.acquired_records
        ]

    def acknowledge(
        self, first: int, last: int, *types: int, is_renewal: bool = False, epoch: int | None = None
    ) -> ErrorCode:
        """Returns the error of the request, or that of the partition."""
        batch = share_fetch.AcknowledgementBatch(first_offset=first, last_offset=last, acknowledge_types=list(types))
        partition = share_fetch.FetchPartition(partition_index=self.partition, acknowledgement_batches=[batch])
        request = share_fetch.ShareAcknowledgeRequest(
            group_id=self.group,
            member_id=self.member_id,
            share_session_epoch=self.epoch if epoch is None else epoch,
            is_renew_ack=is_renewal,
            topics=[share_fetch.FetchTopic(topic_id=self.topic_id, partitions=[partition])],
        )
        response = self.call(request, version=2)
        self._continue(response.error_code, epoch)
        if response.error_code:
            return ErrorCode(response.error_code)
        [topic] = response.responses
        return ErrorCode(topic.partitions[0].error_code)

    def _continue(self, error_code: int, epoch: int | None) -> None:
        if epoch is None and error_code == ErrorCode.NONE:
            self.epoch += 1

    def end_session(self) -> ErrorCode:
        return ErrorCode(self.share_fetch(epoch=-1, max_records=0).error_code)


def values_of(response: share_fetch.ShareFetchResponse) -> list[bytes]:
    """The values of the acquired records."""
    return [
        record.value or b""
        for topic in response.responses
        for data in topic.partitions
        for position, header in iterate_batches(data.records)
        for record in read_records(data.records, position, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
        if any(each.first_offset <= record.offset <= each.last_offset for each in data.acquired_records)
    ]
