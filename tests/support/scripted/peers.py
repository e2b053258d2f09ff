"""The other side of replication: a follower and a leader that do only what the test says."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from functools import partial

from simulation.machines.broker import records_in
from simulation.machines.cluster import CLIENT_PORT

from millstream import __version__
from millstream.protocol import replica_window
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import fetch
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.cluster import RELEASE_TAG
from support.log.batches import batch
from support.scripted.wire import API_KEYS, Served

BYTES_MAX = 1024 * 1024
FETCH_VERSION = 18
FETCH_WAIT_MS = 500


def copied(offset, *values, epoch=0, **fields):
    """A batch as a leader sends it."""
    return batch(*values, base_offset=offset, partition_leader_epoch=epoch, **fields)


class Follower:
    """One fetch session of one partition. `received` has the values, and `last` the newest data or error.

    `high_watermarks` has those that came packed."""

    def __init__(self, partition, node_id):
        self.high_watermarks = []
        self._partition = partition
        self._node = partition.node
        self._client = self._node.connect()
        self._node_id = node_id
        self._leader_s = 0.0
        self.broker_epoch = self._node.broker_epochs[node_id]
        self.session_id = self.session_epoch = 0
        self.received = []
        self.last = None

    @property
    def error(self):
        return ErrorCode(self.last.error_code)

    def fetch(self, offset, **fields):
        """Send a fetch offset. `fields` are those of `FetchPartition`."""
        usual = {
            "current_leader_epoch": self._partition.assigned.leader_epoch,
            "last_fetched_epoch": 0 if offset else -1,
            "log_start_offset": 0,
            "partition_max_bytes": BYTES_MAX,
        }
        wanted = fetch.FetchPartition(fetch_offset=offset, **usual | fields)
        self._send(topics=[fetch.FetchTopic(topic_id=self._partition.topic_id, partitions=[wanted])])

    def poll(self):
        """Receive what the leader has, without acknowledging anything."""
        self._send()

    def acknowledge(self, end_offset, *, log_start_offset=0, polls=True):
        """Receive what the leader has, and acknowledge a part of it."""
        if polls:
            self.poll()
        self._send([(self._partition.topic_id, 0, end_offset, log_start_offset, False)])

    def forget(self):
        self._send(forgotten_topics_data=[fetch.ForgottenTopic(topic_id=self._partition.topic_id, partitions=[0])])

    def _send(self, acknowledgements=(), **fields):
        request = fetch.FetchRequest(
            replica_state=fetch.ReplicaState(replica_id=self._node_id, replica_epoch=self.broker_epoch),
            max_wait_ms=FETCH_WAIT_MS if self.session_id else 0,
            min_bytes=1,
            max_bytes=BYTES_MAX,
            session_id=self.session_id,
            session_epoch=self.session_epoch,
            **fields,
        )
        replica_window.add_to_request(request, self._leader_s, acknowledgements)
        self.session_epoch += 1
        self._client.send(request, FETCH_VERSION, self._receive)
        self._node.run()

    def _receive(self, response):
        if response.error_code:
            self.last = response
            return
        self.session_id = response.session_id
        _, self._leader_s, packed = replica_window.read_response(response)
        self.high_watermarks += [offset for _, _, offset in packed]
        for topic in response.responses:
            [self.last] = topic.partitions
            self.received += [record.value for record in records_in(bytes(self.last.records))]


class Leader:
    """The leader of one partition.

    `fetched` is the node's last `FetchPartition`. `acknowledged` is the end offset that the node has last claimed to
    have, with a fetch offset or an acknowledgement. `handlers` answer other requests than fetches, by their type."""

    def __init__(self, node, machine):
        self._node = node
        self._session = self._topic_id = None
        self.offers_window = True
        self.is_followed = False
        self.fetched = self.acknowledged = self.log_start_offset = None
        self.handlers = {ApiVersionsRequest: _all_versions}
        node.world.network.listen(
            machine.start_process(), lambda: Served(partial(self._handle, _Session())), CLIENT_PORT, is_serving=True
        )

    def respond(self, records=b"", **fields):
        self.prepare(records, **fields)()

    def prepare(self, records=b"", *, diverges_at=None, log_start_offset=0, **fields):
        """Make a response now. It is on its way until the result is called.

        `diverges_at` is an epoch and its end offset. `fields` are those of `PartitionData`."""
        data = fetch.PartitionData(records=records, log_start_offset=log_start_offset, **fields)
        if diverges_at is not None:
            data.diverging_epoch = fetch.EpochEndOffset(epoch=diverges_at[0], end_offset=diverges_at[1])
        return self._on_its_way([fetch.FetchableTopicResponse(topic_id=self._topic_id, partitions=[data])])

    def prepare_high_watermark(self, offset):
        return self._on_its_way([], [(self._topic_id, 0, offset)])

    def _on_its_way(self, topics, high_watermarks=()):
        send = self._session.prepare(topics, high_watermarks)

        def arrive(*, waits=True):
            send()
            if waits:
                self._node.run()

        return arrive

    def _handle(self, session, request, respond):
        if not isinstance(request, fetch.FetchRequest):
            respond(self.handlers.get(type(request), lambda request: None)(request))
            return
        window = replica_window.read_request(request)
        if not request.session_epoch:
            session.request_count, session.has_window = 0, self.offers_window and window is not None
        if session.waiting and not session.has_window:
            session.prepare([])()
        session.request_count += 1
        session.waiting.append(respond)
        for _, _, end_offset, log_start_offset, _ in window[1] if window else ():
            if end_offset != replica_window.PAUSE:
                self.acknowledged, self.log_start_offset = end_offset, log_start_offset
        if request.forgotten_topics_data and session is self._session:
            self.is_followed = False
        for topic in request.topics:
            [self.fetched] = topic.partitions
            self.acknowledged, self.log_start_offset = self.fetched.fetch_offset, self.fetched.log_start_offset
            self._session, self._topic_id, self.is_followed = session, topic.topic_id, True
        if not request.max_wait_ms:
            session.prepare([])()


@dataclass
class _Session:
    has_window: bool = False
    request_count: int = 0
    waiting: deque = field(default_factory=deque)

    def prepare(self, topics, high_watermarks=()):
        assert self.waiting, "no fetch of the node waits"
        response = fetch.FetchResponse(session_id=1, responses=topics)
        if self.has_window:
            replica_window.add_to_response(response, self.request_count, 0.0, high_watermarks)
        return partial(self.waiting.popleft(), response)


def _all_versions(request):
    keys = [ApiVersion(api_key=key, max_version=FETCH_VERSION) for key in API_KEYS]
    return ApiVersionsResponse(api_keys=keys, unknown_tagged_fields=[(RELEASE_TAG, __version__.encode())])
