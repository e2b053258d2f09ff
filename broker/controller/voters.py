"""Members of the metadata quorum, managed by the active controller: new nodes, added and removed voters (KIP-853).

A node that is not a voter is a learner: it receives the log, but its acknowledgements do not count. A learner that has
caught up can become a voter, and a voter can become a learner. One voter changes at a time.

A voter with a new disk has lost its votes, so it must not vote. As soon as the other voters have a majority without it,
it becomes a learner. If `controller.quorum.voters` names it, it becomes a voter again when it has caught up. In Kafka
an operator does both steps.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress

from millstream.broker.controller.alive_brokers import ANSWER_MAX_S, Probe
from millstream.broker.controller.proposals import Proposals
from millstream.broker.event_loop.background import shared
from millstream.broker.metadata import KRAFT_VERSION, MemberRecord
from millstream.broker.metadata_log import NO_ADDRESS, MemberAddresses, RaftQuorum
from millstream.broker.network import Address, PeerUnreachable
from millstream.broker.text.hosts import host_and_port
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.raft import NO_DIRECTORY, Change, ChangeKind

logger = logging.getLogger(__name__)

# A learner (a node that copies the metadata log, but does not vote) counts as caught up if it lacks at most this many
# entries. It receives so few entries before its first vote matters.
LAG_MAX = 100
# How long a process is reported after it was refused for its cluster id, or for using the id of a running node. Such a
# process tries to join again every few seconds, or less often if it cannot connect to some controllers.
SECOND_PROCESS_S = 30.0


class VoterManager:
    """Adds and removes the voters and learners of the metadata quorum.

    Its methods raise KafkaError NOT_CONTROLLER if this node is not the active controller."""

    def __init__(
        self,
        *,
        proposals: Proposals,
        quorum: RaftQuorum,
        addresses: MemberAddresses,
        node_id: int,
        directory_id: bytes,
        incarnation_id: bytes,
        features_of: Callable[[int], Mapping[str, tuple[int, int]] | None],
        probe: Probe,
    ) -> None:
        """`incarnation_id` is that of this process.

        `features_of` returns what another node supports, or None if it is not connected."""
        self._probe = probe
        self._proposals = proposals
        self._quorum = quorum
        self._addresses = addresses
        self._node_id = node_id
        self._directory_id = directory_id
        self._incarnation_id = incarnation_id
        # By node id: the address of a process that was refused because that id is in use, and the time of the refusal.
        self._second: dict[int, tuple[Address, float]] = {}
        # By member: the other cluster id with which it was refused, and the time of the refusal.
        self._foreign: dict[int, tuple[str, float]] = {}
        self._features_of = features_of
        self._changing = asyncio.Lock()
        # Nodes whose vote an operator took while they ran. A new node asks for a vote until it has seen itself as a
        # voter with its directory id. If it is removed before that, its requests must not undo the removal. It
        # stops asking after some seconds, so this is not stored.
        self._removed: set[int] = set()
        # The proposal that writes the id of this node's data directory to the metadata log.
        self._recording: asyncio.Future[None] | None = None

    def active_changed(self, is_active: bool) -> None:
        if not is_active:
            self._removed.clear()  # other controllers may add or replace these nodes without this one noticing
            return
        self._record_own_directory()
        self.record_addresses()

    def record_addresses(self) -> None:
        """On the active controller: write the addresses of the voters to the metadata log, for nodes that lack them.

        This node's settings may be outdated, so only an address that works replaces one of the log."""
        voters, known = self._quorum.configuration.voters, self._proposals.image.members
        if not self._quorum.is_leader or (len(voters) < 2 and self._node_id not in known):
            return
        current = {**self._addresses.given, **known, **self._addresses.confirmed()}
        changed = [MemberRecord(n, *each) for n, each in current.items() if n in voters and known.get(n) != each]
        if changed:
            with suppress(KafkaError):  # the next controller or connection tries again
                self._proposals.submit(changed)

    def _record_own_directory(self) -> None:
        voters = self._quorum.configuration.voters
        if len(voters) < 2 or voters.get(self._node_id) != NO_DIRECTORY:
            return
        try:
            change = Change(ChangeKind.ADD_VOTER, self._node_id, self._directory_id)
            self._recording = self._quorum.change_members([change])
            self._recording.add_done_callback(lambda future: future.exception())
        except KafkaError as error:
            logger.info("could not write the data directory id of this voter to the metadata log: %s", error.message)

    async def refuse_second_process(self, node_id: int, incarnation_id: bytes, address: Address) -> None:
        """Before a process joins: raises KafkaError DUPLICATE_BROKER_REGISTRATION if another one of this node runs.

        Usually, one of them has a copy of the other's data directory. Does nothing if this node is not the leader."""
        if not self._quorum.is_leader:
            return
        running = await self._running(node_id)
        if running in (b"", incarnation_id):
            return
        known = self._proposals.image.members.get(node_id, NO_ADDRESS)
        where = f" at {host_and_port(*known)}" if known != NO_ADDRESS else ""
        if node_id not in self.second_processes():
            logger.warning("refused %s: node %d runs already%s", host_and_port(*address), node_id, where)
        self._second[node_id] = (address, asyncio.get_running_loop().time())
        raise KafkaError(
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
            f"node {node_id} runs already{where}. Stop one of the two. A new node needs its own node.id and an empty "
            "data directory",
        )

    async def _running(self, node_id: int) -> bytes:
        """The incarnation id of the process of this node that is connected. b"" if there is none."""
        if node_id == self._node_id:
            return self._incarnation_id
        if self._features_of(node_id) is None:
            return b""
        try:
            async with asyncio.timeout(ANSWER_MAX_S):
                return await self._probe(node_id)
        except (PeerUnreachable, TimeoutError):
            return b""

    def second_processes(self) -> dict[int, str]:
        """The addresses of the processes that this controller lately refused because their node id is in use."""
        since_s = asyncio.get_running_loop().time() - SECOND_PROCESS_S
        return {node_id: host_and_port(*address) for node_id, (address, at_s) in self._second.items() if at_s > since_s}

    def note_other_cluster(self, node_id: int, cluster_id: str) -> None:
        """A node was refused because its data directory belongs to the cluster `cluster_id`.

        Voters are left out, because the connection to them shows their cluster at any time."""
        configuration = self._quorum.configuration
        if node_id in configuration and node_id not in configuration.voters:
            self._foreign[node_id] = (cluster_id, asyncio.get_running_loop().time())

    def refused_clusters(self) -> dict[int, str]:
        """The cluster ids of the members that this controller lately refused because of them."""
        since_s = asyncio.get_running_loop().time() - SECOND_PROCESS_S
        return {node_id: cluster_id for node_id, (cluster_id, at_s) in self._foreign.items() if at_s > since_s}

    async def join(self, node_id: int, directory_id: bytes, address: Address, *, begins_as_voter: bool = False) -> None:
        """Begin to replicate the metadata log to the node `node_id` at `address`.

        A voter keeps its vote only if `directory_id` is still that of its known data directory. With
        `begins_as_voter`, a configured voter that is a learner gets its vote, unless an operator has just removed it.

        Raises KafkaError REQUEST_TIMED_OUT if the node must try again later."""
        self._quorum.require_leader()
        self._foreign.pop(node_id, None)
        await self._record_address(node_id, address)
        configuration = self._quorum.configuration
        known = configuration.directory_of(node_id)
        if node_id in configuration.voters:
            await self._check_voter_directory(node_id, known, directory_id)
        elif node_id not in configuration:
            await self._add_learner(node_id, directory_id)
        elif known not in (NO_DIRECTORY, directory_id):
            # The node has a new disk, without the entries that it acknowledged before.
            await self._replace(node_id, directory_id)
        elif node_id in self._removed:
            # It stays a learner. Record its directory id, so that a later replacement of its disk is noticed.
            await self._record_directory(node_id, directory_id)
        elif begins_as_voter and node_id in self._addresses.given:
            await self.add(node_id, directory_id, [])
            logger.warning("node %d has caught up with its new data directory and is a voter again", node_id)

    async def _check_voter_directory(self, node_id: int, known: bytes, directory_id: bytes) -> None:
        if known == NO_DIRECTORY:
            await self._record_directory(node_id, directory_id)
        elif known != directory_id:
            self._require_majority_without(node_id)
            logger.warning(
                "voter %d came back with another data directory, without its former votes: it is a learner now", node_id
            )
            await self._replace(node_id, directory_id)

    async def _record_directory(self, node_id: int, directory_id: bytes) -> None:
        """Write the directory id of a member that has none in the metadata log. The member keeps its role."""
        async with self._one_change():
            # Read the role only now: an operator may have changed it while this waited.
            self._quorum.require_leader()
            configuration = self._quorum.configuration
            if node_id in configuration and configuration.directory_of(node_id) == NO_DIRECTORY:
                kind = ChangeKind.ADD_VOTER if node_id in configuration.voters else ChangeKind.ADD_LEARNER
                await self._quorum.change_members([Change(kind, node_id, directory_id)])

    async def _replace(self, node_id: int, directory_id: bytes) -> None:
        # Remove the learner and add it again, because the removal also resets the Raft leader's record of its progress.
        await self._change(Change(ChangeKind.REMOVE, node_id))
        await self._add_learner(node_id, directory_id)

    async def _add_learner(self, node_id: int, directory_id: bytes) -> None:
        self._removed.discard(node_id)  # it joins as a new member, so an earlier removal does not apply to it
        await self._change(Change(ChangeKind.ADD_LEARNER, node_id, directory_id))

    def _require_majority_without(self, node_id: int) -> None:
        """Raises KafkaError if the other voters could not commit anything after the removal of this one."""
        status = self._quorum.status()
        others = [voter for voter in self._quorum.configuration.voters if voter != node_id]
        there = [
            voter
            for voter in others
            # Require recent activity, not just an open connection: a connection stays open for a long time after the
            # other node loses power.
            if status.peers[voter].is_active
            and voter not in self._quorum.watch.lost
            and status.committed - status.peers[voter].match <= LAG_MAX
        ]
        if len(there) <= len(others) // 2:
            raise KafkaError(
                ErrorCode.REQUEST_TIMED_OUT,
                f"voter {node_id} has another data directory, and too few other voters are available without it",
            )

    async def add(self, node_id: int, directory_id: bytes, addresses: list[Address]) -> None:
        """Make a learner a voter.

        Raises KafkaError DUPLICATE_VOTER, VOTER_NOT_FOUND, INVALID_REQUEST if the node is only a broker, or
        REQUEST_TIMED_OUT if the learner has not caught up."""
        self._quorum.require_leader()
        configuration = self._quorum.configuration
        if node_id in configuration.voters:
            raise KafkaError(ErrorCode.DUPLICATE_VOTER, f"node {node_id} is already a voter")
        if node_id not in configuration.learners:
            raise KafkaError(
                ErrorCode.VOTER_NOT_FOUND,
                f"node {node_id} does not replicate the metadata log: start it first, with this cluster's "
                "controllers in controller.quorum.bootstrap.servers",
            )
        # Like Kafka, check that the node supports kraft.version. Only controllers list this feature.
        features = self._features_of(node_id)
        if features is not None and KRAFT_VERSION not in features:
            raise KafkaError(
                ErrorCode.INVALID_REQUEST,
                f"node {node_id} is not a controller: start it with process.roles=broker,controller",
            )
        if addresses:
            await self._record_address(node_id, addresses[0])
        status = self._quorum.status()
        if status.committed - status.peers[node_id].match > LAG_MAX:
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, f"node {node_id} has not caught up yet; try again")
        await self._change(Change(ChangeKind.ADD_VOTER, node_id, directory_id))

    async def remove(self, node_id: int, directory_id: bytes) -> None:
        """Make a voter a learner. Raises KafkaError VOTER_NOT_FOUND."""
        self._quorum.require_leader()
        voters = self._quorum.configuration.voters
        if node_id not in voters or voters[node_id] not in (NO_DIRECTORY, directory_id):
            raise KafkaError(ErrorCode.VOTER_NOT_FOUND, f"node {node_id} with that directory id is not a voter")
        is_connected = self._features_of(node_id) is not None
        # A node that does not run is usually being replaced, and its successor should get the vote.
        if is_connected:
            self._removed.add(node_id)
        await self._change(Change(ChangeKind.ADD_LEARNER, node_id))

    async def forget(self, node_id: int) -> None:
        """Stop replicating the metadata log to a learner that does not run any more. It can join again."""
        if node_id not in self._quorum.configuration.learners:
            return
        try:
            async with asyncio.timeout(ANSWER_MAX_S):
                await self._probe(node_id)
        except (PeerUnreachable, TimeoutError):
            await self._change(Change(ChangeKind.REMOVE, node_id))

    def forget_address(self, node_id: int) -> None:
        """Record that a broker fetches its Raft messages now, so that no node connects to its former port."""
        if self._quorum.is_leader and self._proposals.image.members.get(node_id, NO_ADDRESS) != NO_ADDRESS:
            with suppress(KafkaError):  # the next fetch tries again
                self._proposals.submit([MemberRecord(node_id, *NO_ADDRESS)])

    async def _change(self, change: Change) -> None:
        async with self._one_change():
            await self._quorum.change_members([change])

    @asynccontextmanager
    async def _one_change(self) -> AsyncIterator[None]:
        """Wait for all earlier changes of the quorum's members, and make later ones wait until the block ends.

        Raft refuses a change while another is pending, and the nodes of a new cluster all ask to join at once."""
        async with self._changing:
            if self._recording is not None:
                await asyncio.wait([self._recording])
            yield

    async def _record_address(self, node_id: int, address: Address) -> None:
        if self._proposals.image.members.get(node_id) != address:
            await shared(self._proposals.submit([MemberRecord(node_id, *address)]))
