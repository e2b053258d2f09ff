"""The metadata log of a cluster: drives the Raft core with this node's disk, network and clock. Implements `Quorum`.

    propose -> log of the Raft core -> (disk | messages to other nodes) -> committed -> applied to the image -> future

A leader is the active controller once it has applied an entry of its own term. Its image then contains everything that
was committed before. Elections start before the election timeout if the network shows that the leader is gone, see
`transport` and `election_policy`. Pre-votes keep this harmless: a node with a live leader does not vote.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections import deque
from collections.abc import Callable, Sequence

from millstream.broker.event_loop.slices import Slices, Steps, finish
from millstream.broker.metadata import MetadataPublisher, MetadataRecord, encode_records
from millstream.broker.metadata_log.applied_log import AppliedLog, PendingProposals, failure_of, refusal
from millstream.broker.metadata_log.election_policy import ElectionPolicy
from millstream.broker.metadata_log.log_storage import open_log
from millstream.broker.metadata_log.peers import Peers
from millstream.broker.metadata_log.quorum import QuorumSettings
from millstream.broker.metadata_log.ready_loop import ReadyLoop, SnapshotTaker
from millstream.broker.metadata_log.snapshot_file import Snapshot
from millstream.broker.metadata_log.transport import Transport
from millstream.broker.metadata_log.watch import LeadershipWatch
from millstream.broker.platform.clock import ExpiryClock, SystemClock, read_uptime_ms
from millstream.broker.platform.free_space import FreeSpace
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.raft import (
    NO_NODE,
    AppendRequest,
    AppendResponse,
    Change,
    Configuration,
    ConflictingHistory,
    Entry,
    Heartbeat,
    HeartbeatResponse,
    Message,
    RaftNode,
    Ready,
    Refusal,
    Refused,
    Role,
    SoftState,
    Status,
    TimeoutNow,
    VoteRequest,
    limit_bytes,
)
from millstream.wal import SALT_BYTES, CorruptionError, Filesystem, StorageError

logger = logging.getLogger(__name__)

STOP_TIMEOUT_S = 1.0
# A leader without a majority resigns within two election timeouts. The third allows for late messages.
RESIGNED_AFTER_TIMEOUTS = 3
# Committed entries are applied to the image in groups of up to this size. The future of a proposal completes only when
# the whole group of its entry is applied.
APPLY_BATCH_BYTES_MAX = 64 << 10
# Limit of one entry. Sending a larger one would delay heartbeats so much that the quorum elects another leader. Kafka
# has the same limit.
ENTRY_BYTES_MAX = 8 << 20
# The room that a cluster's only voter asks for before a change.
CHANGE_BYTES = 128 << 10
# The term of an election is at least the number of seconds since 2024, so that controllers that run on old copies of
# their disks do not use a term again. Kafka's protocol has 31 bits for a term. TERM_OF_CLOCK_MAX caps the value from
# the clock, so that terms remain for later elections even if a clock is far in the future.
TERMS_BEGIN_MS = 1_704_067_200_000
TERM_OF_CLOCK_MAX = (1 << 31) - (1 << 24)


class RaftQuorum:
    """Implements `Quorum`. `on_failure` is called once, with the error, if this node leaves the quorum."""

    def __init__(
        self,
        filesystem: Filesystem,
        directory: str,
        *,
        node_id: int,
        slices: Slices,
        settings: QuorumSettings | None = None,
        transport: Transport | None = None,
        on_failure: Callable[[Exception], None] = lambda reason: None,
        random_source: random.Random | None = None,
        clock: ExpiryClock | None = None,
        space: FreeSpace | None = None,
    ) -> None:
        self._space = space or FreeSpace(filesystem, directory)
        self._filesystem = filesystem
        self._directory = directory
        self._node_id = node_id
        self._slices = slices
        self._settings = settings or QuorumSettings(Configuration.of(node_id))
        self._peers = Peers(node_id, transport)
        self._on_failure = on_failure
        self._random = random_source or random.Random()
        self._clock = clock or ExpiryClock(SystemClock(), read_uptime_ms)
        self.watch = LeadershipWatch()
        self._soft = SoftState(Role.FOLLOWER, NO_NODE, 0, self._settings.bootstrap)
        self._active_term = -1
        self._leader_sent_s = -math.inf
        self._applied = AppliedLog(MetadataPublisher())
        self._pending = PendingProposals()
        # Outputs of the Raft core whose committed entries wait to be applied, in log order. One task applies them in
        # steps.
        self._to_apply: deque[tuple[Ready, Snapshot | None]] = deque()
        self._applying: asyncio.Future[None] | None = None
        self._ticker: asyncio.TimerHandle | None = None
        self._failure: KafkaError | None = None
        self._reason: BaseException | None = None
        self._failed_s = math.inf
        # Whether this node has failed, and its image may be wrong or outdated. A voter whose disk has failed has a
        # current image until the others have a majority without it.
        self.is_left_behind = False
        self._is_running = False
        self._stopping = False

    # --- leadership ----------------------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        return (
            self._is_running
            and not self._stopping
            and self._failure is None
            and self._active_term == self._soft.term
            and self._node.is_leader
        )

    @property
    def leader_id(self) -> int | None:
        leader = self._soft.leader
        if leader == self._node_id:
            return leader if self.is_leader else None
        return None if leader == NO_NODE or not self._is_running else leader

    @property
    def term(self) -> int:
        return self._soft.term

    @property
    def applied_index(self) -> int:
        return self._applied.index

    @property
    def stored_index(self) -> int:
        """The last entry that is durable on this node. While the disk is stalled, later ones may be applied."""
        return self._storage.last_index()

    @property
    def configuration(self) -> Configuration:
        return self._soft.configuration

    def confirmed_s(self) -> float:
        """When this node's metadata was last known to be current: by a majority if it leads, or by its leader."""
        return self._peers.majority_responded_s() if self.is_leader else self._leader_sent_s

    def status(self) -> Status:
        return self._node.status()

    def pause_elections(self, duration_s: float) -> None:
        self._elections.pause(duration_s)

    def awaited_voters(self) -> list[int]:
        return self._elections.awaited_voters()

    async def leader_changed(self) -> None:
        await self.watch.changed()

    async def members_changed(self) -> None:
        await self.watch.members_changed()

    async def transfer_leadership(self) -> None:
        """Transfer leadership to the voter with the longest log, if there is one. Returns after the attempt."""
        target = self.begin_transfer()
        if target is not None:
            await self.watch.changed_or_lost(target, STOP_TIMEOUT_S)

    def begin_transfer(self) -> int | None:
        """As `transfer_leadership`, without waiting. Returns the chosen voter."""
        target = self._peers.successor(self._node.status()) if self.is_leader else None
        if target is not None:
            self._node.transfer_leadership(target)
            self._readies.schedule()
        return target

    @property
    def accepts_proposals(self) -> bool:
        """Whether this node leads, and is not transferring its leadership."""
        return self.is_leader and self._node.status().transfer_target == NO_NODE

    @property
    def write_waits_ms(self) -> int:
        return self._readies.write_waits_ms

    @property
    def lacks_space(self) -> bool:
        return self._readies.lacks_space

    @property
    def is_overtaken(self) -> bool:
        """Whether this node leads, and the other voters have committed entries that it has not stored."""
        _, stable_index, committed = self._node.indexes
        return self.is_leader and committed > stable_index

    def bypass_stalled_disk(self) -> None:
        """From now on, apply committed entries even while this node cannot store them."""
        self._readies.may_bypass_disk = True
        self._space.add_waiter(lambda: self.lacks_space)

    # --- start and stop ------------------------------------------------------------------------------------------

    async def start(self, publisher: MetadataPublisher) -> None:
        self._applied = AppliedLog(publisher)
        self._storage = open_log(self._filesystem, self._directory, self._settings)
        self._storage.make_room_with(self._space.make_room)
        self._storage.use_salts(self._random.randbytes(SALT_BYTES))
        self.began_empty = self._storage.began_empty
        # End of the log when this node started.
        self.start_index = self._storage.last_index()
        try:
            self._begin()
        except BaseException:
            self._storage.close()
            raise
        if self._peers.is_only_voter():
            # The only voter elects itself at once, and waits until it has applied the whole log.
            self._node.campaign()
            self._readies.schedule()
            await self._wait_until_leader()

    def _begin(self) -> None:
        loop = asyncio.get_running_loop()
        settings = self._settings
        self._node = RaftNode(
            settings.raft_config(self._node_id),
            self._storage,
            jitter=self._random.randrange,
            term_min=lambda: min((self._clock.earliest_ms() - TERMS_BEGIN_MS) // 1000, TERM_OF_CLOCK_MAX),
        )
        self._readies = ReadyLoop(
            self._node,
            self._storage,
            loop=loop,
            send=self._peers.send,
            process_ready=self._process_ready,
            on_failure=self._fail,
        )
        self._snapshots = SnapshotTaker(
            self._node,
            self._storage,
            self._readies,
            interval_bytes=settings.snapshot_interval_bytes,
            state=lambda: (self._applied.image, self._applied.index),
            on_failure=self._fail,
        )
        if self._storage.newest is not None:
            finish(self._applied.load(self._storage.newest))
        self._elections = ElectionPolicy(
            self._node,
            self._storage,
            self._peers,
            may_begin_cluster=settings.may_begin_cluster,
            longest_s=settings.election_timeout_ms / 1000,
            random_source=self._random,
            on_change=self._readies.schedule,
        )
        self._soft = SoftState(Role.FOLLOWER, NO_NODE, 0, self._node.status().configuration)
        self._is_running = True
        self._peers.follow(self._soft.configuration)
        self._ticker = loop.call_later(settings.tick_ms / 1000, self._tick)
        self._readies.schedule()

    async def _wait_until_leader(self) -> None:
        while not self.is_leader:
            if self._reason is not None:
                reason = self._reason
                await self._shut_down()
                raise reason
            await self.watch.changed()

    async def stop(self) -> None:
        if not self._is_running:
            return
        pending = self._pending.pending_proposals()
        self._stopping = True
        self.watch.notify(self)
        if pending and (self._peers.is_only_voter() or self._peers.is_majority_connected()):
            await asyncio.wait(pending, timeout=STOP_TIMEOUT_S)
        await self._shut_down()
        if self._reason is not None and not isinstance(self._reason, Exception):
            raise self._reason

    async def _shut_down(self) -> None:
        self._is_running = False
        self._elections.stop()
        if self._ticker is not None:
            self._ticker.cancel()
        await self._readies.stop()
        if self._applying is not None:
            self._applying.cancel()
        await self._snapshots.stop()
        await self._peers.stop()
        self._refuse(self._failure or KafkaError(ErrorCode.NOT_CONTROLLER, "the metadata log of this node has stopped"))
        self._storage.close()

    # --- proposals and reads -------------------------------------------------------------------------------------

    def propose(self, records: Sequence[MetadataRecord]) -> asyncio.Future[None]:
        """Append `records` as one entry, see `Quorum.propose`. Raises KafkaError, for example RECORD_LIST_TOO_LARGE."""
        assert records, "an entry contains records"
        entry = encode_records(records)
        if len(entry) > ENTRY_BYTES_MAX:
            raise KafkaError(
                ErrorCode.RECORD_LIST_TOO_LARGE,
                f"a metadata change of {len(entry)} bytes is too large; the limit is {ENTRY_BYTES_MAX}",
            )
        return self._submit(lambda: self._node.propose(entry))

    def change_members(self, changes: Sequence[Change]) -> asyncio.Future[None]:
        """Propose a new configuration of the quorum. Raises KafkaError INVALID_REQUEST if the change is invalid."""
        return self._submit(lambda: self._node.propose_configuration_change(changes))

    def require_leader(self) -> None:
        if self._failure is not None:
            raise self._failure.copy()
        if not self.is_leader:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "this node does not lead the metadata log")

    def _submit(self, propose: Callable[[], int]) -> asyncio.Future[None]:
        self.require_leader()
        self._require_space()
        try:
            proposal_id = propose()
        except Refused as refused:
            raise refusal(refused) from None
        self._readies.schedule()
        return self._pending.expect_proposal(proposal_id)

    def _require_space(self) -> None:
        """Raise KafkaError if this node is the only voter, and even its reserve has no room for a change.

        The change would wait for space, and hold up all later ones. With other voters there is no check, because they
        take over."""
        if len(self.configuration.voters) == 1 and not self._space.make_room(CHANGE_BYTES):
            raise KafkaError(
                ErrorCode.KAFKA_STORAGE_ERROR,
                f"the disk of {self._directory} is full, so topics and settings cannot change: free disk space",
            )

    async def barrier(self) -> None:
        """Return when everything that was committed before this call, on any node, is applied here.

        Raises KafkaError NOT_CONTROLLER if no leader confirmed the commit index.
        """
        try:
            if not self._is_running or self._readies.has_stopped:
                raise Refused(Refusal.NOT_LEADER, NO_NODE)
            read_id = self._node.read_index()
        except Refused as refused:
            raise refusal(refused) from None
        self._readies.schedule()
        index = await self._pending.expect_read(read_id)
        if index is None:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "no leader of the metadata log answered")
        await self.wait_applied(index)

    async def wait_applied(self, index: int) -> None:
        """Return when the entry at `index` is applied on this node."""
        await self._applied.wait(index)

    # --- messages and connections --------------------------------------------------------------------------------

    def step(self, message: Message) -> None:
        """Process a message of another node."""
        if not self._is_running:
            return
        if self._readies.has_stopped:
            self.is_left_behind |= self._shows_majority_of_others(message)
            return
        if isinstance(message, VoteRequest) and not self._elections.may_answer(message):
            return
        if isinstance(message, VoteRequest) and message.pre_vote:
            self._elections.pre_vote_requested(message.sender, self.term)
        elif isinstance(message, AppendResponse | HeartbeatResponse):
            self.watch.peer_responded(message.sender)
            self._peers.responded(message.sender, asyncio.get_running_loop().time())
        elif message.sender == self._soft.leader:
            self._leader_sent_s = asyncio.get_running_loop().time()
        try:
            self._node.step(message)
        except ConflictingHistory as error:
            self._fail(
                CorruptionError(
                    f"this node has metadata that the other controllers have lost ({error}). Most of them have begun "
                    "with empty or old data directories. Stop all nodes, and bring the newest ones back, or replace "
                    f"metadata/ of every other node by a copy of {self._directory}. To keep their metadata instead, "
                    f"delete {self._directory} and meta.properties of this node: it then takes over their "
                    "metadata, without the topics and settings that only it has"
                )
            )
            return
        self._readies.schedule()

    def _shows_majority_of_others(self, message: Message) -> bool:
        """Whether a leader was elected, has committed, or has stayed in office without this failed node."""
        if not isinstance(message, AppendRequest | Heartbeat):
            return False
        _, stable_index, _ = self._node.indexes
        failed_ms = 1000 * (asyncio.get_running_loop().time() - self._failed_s)
        has_stayed = failed_ms > RESIGNED_AFTER_TIMEOUTS * self._settings.election_timeout_ms
        return message.term > self.term or message.committed > stable_index or has_stayed

    def peer_connected(self, node_id: int) -> None:
        if self._is_running and not self._readies.has_stopped:
            self._elections.schedule()
        self.watch.peer_connected(node_id)

    def peer_lost(self, node_id: int) -> None:
        """Handle the end of the process of `node_id`, see `witnesses.py`."""
        if not self._is_running:
            return
        if node_id == self._soft.leader:
            logger.info("lost the connection to node %d, the leader of the metadata log", node_id)
            self._node.forget_leader()
            self._readies.schedule()
        self.watch.peer_lost(node_id)

    def peer_unreachable(self, node_id: int) -> None:
        if self._is_running:
            self._node.report_unreachable(node_id)

    def _tick(self) -> None:
        self._ticker = asyncio.get_running_loop().call_later(self._settings.tick_ms / 1000, self._tick)
        if self._elections.are_allowed() and not self._readies.has_stopped:
            if not self._storage.last_index():
                self._elections.schedule()  # a node without a log may have just finished waiting for the other voters
            self._node.tick()
            self._readies.schedule()

    # --- applying ------------------------------------------------------------------------------------------------

    def _process_ready(self, ready: Ready, snapshot: Snapshot | None) -> None:
        if ready.soft_state is not None:
            self._role_changed(ready.soft_state)
        for read_state in ready.read_states:
            self._pending.read(read_state)
        if snapshot is None and not ready.committed_entries and not ready.settled:
            return
        self._to_apply.append((ready, snapshot))
        if self._applying is None or self._applying.done():
            self._applying = self._slices.start(self._apply_all())

    def _apply_all(self) -> Steps[None]:
        """Apply everything that is committed. The event loop serves other requests between the steps."""
        try:
            while self._to_apply and self._reason is None:
                ready, snapshot = self._to_apply.popleft()
                yield from self._apply(ready, snapshot)
        except Exception as error:  # noqa: BLE001 - an entry that was applied in part must stop this node
            self._fail(error)

    def _apply(self, ready: Ready, snapshot: Snapshot | None) -> Steps[None]:
        if snapshot is not None:
            yield from self._applied.load(snapshot)
            self._snapshots.restored()
        settled = deque(ready.settled)
        entries = ready.committed_entries
        while entries:
            together = limit_bytes(entries, APPLY_BATCH_BYTES_MAX)
            entries = entries[len(together) :]
            yield from self._applied.apply(together)
            self._entries_applied(together)
            while settled and settled[0].index <= together[-1].index:
                self._pending.settle(settled.popleft())
        for rest in settled:
            self._pending.settle(rest)

    def _role_changed(self, soft: SoftState) -> None:
        before, self._soft = self._soft, soft
        if soft.configuration is not before.configuration:
            self._peers.follow(soft.configuration)
            self.watch.reconfigured()
        if soft.leader != before.leader and soft.leader != NO_NODE:
            logger.info("node %d leads the metadata log", soft.leader)
            logger.debug("the term of the metadata log is %d", soft.term)
        if soft.leader != NO_NODE:
            self._elections.leader_elected()
        else:
            self._elections.schedule()
        self.watch.notify(self)

    def _entries_applied(self, entries: Sequence[Entry]) -> None:
        if entries[-1].term == self._soft.term and self._node.is_leader and self._active_term != self._soft.term:
            self._active_term = self._soft.term
            self.watch.notify(self)
        self._snapshots.applied(entries)

    # --- failure -------------------------------------------------------------------------------------------------

    def _fail(self, error: BaseException) -> None:
        if self._reason is not None:
            if not isinstance(error, Exception):
                self._reason = error
            return
        self._reason = error
        failure = failure_of(error)
        # The message of a storage error is enough. For errors in our code, log the stack trace.
        trace = None if isinstance(error, StorageError) else error
        logger.error("%s: this node leaves the metadata quorum: %s", self._directory, error, exc_info=trace)
        self._readies.has_stopped = True
        self._elections.stop()
        self._failed_s = asyncio.get_running_loop().time()
        is_of_disk = isinstance(error, StorageError) and not isinstance(error, CorruptionError)
        self.is_left_behind = not is_of_disk or self._node_id not in self.configuration.voters
        self._refuse(failure)
        self.watch.notify(self)
        self.watch.wake()
        if isinstance(error, Exception):
            self._on_failure(error)
            self._resign()

    def _resign(self) -> None:
        """Ask another voter to start an election, because the metadata log of this node has failed.

        The connections to this node stay open, so the other voters would otherwise wait for the election timeout."""
        status = self._node.status()
        successor = self._peers.successor(status)
        if successor is not None:
            self._peers.send([TimeoutNow(status.term, self._node_id, successor)])

    def _refuse(self, failure: KafkaError) -> None:
        self._failure = failure
        self._pending.fail_all(failure)
        self._applied.fail(failure)
