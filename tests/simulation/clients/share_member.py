"""A member of a share group (KIP-932): it gets single records of a partition, and accepts or releases them."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import share_fetch
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from millstream.protocol.messages.share_groups import (
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
)
from simulation.clients.client import REQUEST_TIMEOUT_S
from simulation.clients.connection import Connection, Disconnected
from simulation.clients.consumer import visible_records
from simulation.clients.offsets import GroupClient
from simulation.invariants.history import Outcome, SeenRecord, SharedRecord

HEARTBEAT_VERSION = SHARE_VERSION = CONFIGS_VERSION = 1
ACCEPT, RELEASE, REJECT = 1, 2, 3
# Nothing was accepted.
REJECTIONS = frozenset(
    {
        ErrorCode.INVALID_RECORD_STATE,
        ErrorCode.SHARE_SESSION_NOT_FOUND,
        ErrorCode.INVALID_SHARE_SESSION_EPOCH,
    }
)
RELEASE_SHARE = 0.1
MAX_WAIT_MS = 300


class ShareMember(GroupClient):
    """After `stop`, it continues until the group has accepted every acknowledged record of the partition."""

    group_settings: Mapping[str, str] = {"share.auto.offset.reset": "earliest"}

    def __init__(self, *arguments: object, **named: object) -> None:
        super().__init__(*arguments, **named)  # type: ignore[arg-type]
        # The epoch of the next request of the share session, and its connection.
        self._epoch = 0
        self._session: Connection | None = None

    async def run(self) -> None:
        await self.retry(f"to configure {self.group}", self._configure)
        await self.retry(f"to join {self.group}", self._join)
        while not self.is_stopping:
            await self.retry(f"to read shared records of {self.partition}", self._read)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        await self.retry(f"to accept all records of {self.partition}", self._finish)
        self.close()

    async def _configure(self) -> str | None:
        configs = [AlterableConfig(name=name, value=value) for name, value in self.group_settings.items()]
        resource = AlterConfigsResource(resource_type=ResourceType.GROUP, resource_name=self.group, configs=configs)
        connection = await self.connection_to(self.any_address())
        request = IncrementalAlterConfigsRequest(resources=[resource])
        response = await connection.call(request, version=CONFIGS_VERSION, within_s=REQUEST_TIMEOUT_S)
        [answer] = response.responses
        return ErrorCode(answer.error_code).name if answer.error_code else None

    async def _join(self) -> str | None:
        """The coordinator lets the group begin with the partition before it assigns it."""
        connection = await self.coordinator()
        request = ShareGroupHeartbeatRequest(
            group_id=self.group, member_id=self.name, member_epoch=0, subscribed_topic_names=[self.partition[0]]
        )
        try:
            response = await connection.call(request, version=HEARTBEAT_VERSION, within_s=REQUEST_TIMEOUT_S)
        except Disconnected:
            self.forget_group_coordinator()
            raise
        assert isinstance(response, ShareGroupHeartbeatResponse)
        if response.error_code:
            self.forget_group_coordinator()
            return ErrorCode(response.error_code).name
        return None if response.assignment and response.assignment.topic_partitions else "it has no partition yet"

    async def _finish(self) -> str | None:
        why = await self._read()
        missing = self.history.unaccepted(self.group, self.partition)
        return why or (f"{len(missing)} records are missing, such as {missing[0]!r}" if missing else None)

    async def _read(self) -> str | None:
        """Get some records, and accept or release them."""
        node_id, _ = await self.wait_for_leader(self.partition)
        try:
            connection = await self.connection_to_node(node_id)
            if connection is not self._session:
                self._session, self._epoch = connection, 0
            began = self.history.moment()
            response = await connection.call(self._fetch_request(), version=SHARE_VERSION, within_s=REQUEST_TIMEOUT_S)
            if response.error_code:
                return self._refused(response.error_code)
            self._epoch += 1
            for topic in response.responses:
                for data in topic.partitions:
                    if data.error_code:
                        return self._refused(data.error_code)
                    records, _ = visible_records(bytes(data.records), 0)
                    for acquired in data.acquired_records:
                        part = [
                            each for each in records if acquired.first_offset <= each.offset <= acquired.last_offset
                        ]
                        got = [
                            self.history.shared_record(self.name, self.group, self.partition, each.value, began)
                            for each in part
                        ]
                        await self._acknowledge(connection, part, got)
        except Disconnected:
            self.forget_leader(self.partition)
            raise
        return None

    def _fetch_request(self) -> share_fetch.ShareFetchRequest:
        topic, index = self.partition
        partitions = [share_fetch.FetchPartition(partition_index=index)]
        return share_fetch.ShareFetchRequest(
            group_id=self.group,
            member_id=self.name,
            share_session_epoch=self._epoch,
            max_wait_ms=0 if self.is_stopping else MAX_WAIT_MS,
            max_bytes=1 << 20,
            max_records=self.rng.choice((1, 5, 100)),
            batch_size=self.rng.choice((1, 100)),
            topics=[share_fetch.FetchTopic(topic_id=self.topic_ids[topic], partitions=partitions)],
        )

    async def _acknowledge(self, connection: Connection, records: list[SeenRecord], got: list[SharedRecord]) -> None:
        if not records:
            return
        kind = self.choose()
        topic, index = self.partition
        batch = share_fetch.AcknowledgementBatch(
            first_offset=records[0].offset, last_offset=records[-1].offset, acknowledge_types=[kind]
        )
        partition = share_fetch.FetchPartition(partition_index=index, acknowledgement_batches=[batch])
        request = share_fetch.ShareAcknowledgeRequest(
            group_id=self.group,
            member_id=self.name,
            share_session_epoch=self._epoch,
            topics=[share_fetch.FetchTopic(topic_id=self.topic_ids[topic], partitions=[partition])],
        )
        if kind != RELEASE:
            for each in got:
                each.accepted, each.is_rejected = Outcome.UNKNOWN, kind == REJECT
        response = await connection.call(request, version=SHARE_VERSION, within_s=REQUEST_TIMEOUT_S)
        error_code = response.error_code
        if error_code:
            self._refused(error_code)
        else:
            self._epoch += 1
            error_code = response.responses[0].partitions[0].error_code
        if kind != RELEASE and (error_code == ErrorCode.NONE or error_code in REJECTIONS):
            ended = self.history.moment()
            for each in got:
                each.accepted = Outcome.FAILED if error_code else Outcome.ACKNOWLEDGED
                each.ended = ended

    def choose(self) -> int:
        """What to do with the next records."""
        return RELEASE if self.rng.random() < RELEASE_SHARE else ACCEPT

    def _refused(self, code: int) -> str:
        self._epoch = 0
        self.forget_leader(self.partition)
        return ErrorCode(code).name
