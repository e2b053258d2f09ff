"""A simulated machine with one broker. It runs the complete production code, from the listeners to the files."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import cached_property, partial
from typing import TYPE_CHECKING, TypeVar

from millstream.broker.config import BrokerConfig
from millstream.broker.handler_support.calls import LazyHandler
from millstream.broker.handlers import APIS, FORWARDABLE
from millstream.broker.health.findings import Finding
from millstream.broker.log import PartitionLog
from millstream.broker.metadata import EMPTY_IMAGE, MetadataImage, MetadataPublisher, UnknownMetadata
from millstream.broker.metadata_log import RaftQuorum, WrongDirectory
from millstream.broker.node.node import Node
from millstream.broker.partition import PartitionTable
from millstream.broker.platform.platform import Platform
from millstream.broker.transactions import Transaction
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import iterate_batches, read_records
from millstream.wal import CorruptionError, StorageError
from simulation.faults.stored_files import contents
from simulation.invariants.loop_syncs import check_sync
from simulation.invariants.run_result import RefusedStart
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.clock import WorkingClock
from simulation.machines.object_store import copied_data, open_object_store
from simulation.machines.process import Process, SimulatedMachine
from simulation.machines.process_loop import SimulatedWorker

if TYPE_CHECKING:
    from simulation.machines.world import World

DATA_DIRECTORY = "data"
# A node that does not start because of what it finds in its data directory. The message says what to do.
REFUSALS = (CorruptionError, UnknownMetadata, WrongDirectory)

# Load all handlers now. A node loads them at their first requests, so the first simulation of a process would differ
# from the later ones.
for _api in (*APIS.values(), *FORWARDABLE.values()):
    if isinstance(_api.handle, LazyHandler):
        _api.handle.load()

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class StoredRecord:
    """`sequence` is -1 for producers without an id."""

    offset: int
    leader_epoch: int
    producer_id: int
    producer_epoch: int
    sequence: int
    key: bytes | None
    value: bytes | None
    is_transactional: bool
    is_control: bool


def stored_records(log: PartitionLog, start_offset: int | None = None) -> list[StoredRecord]:
    found: list[StoredRecord] = []
    offset = log.log_start_offset if start_offset is None else start_offset
    while offset < log.written_end_offset:
        try:
            read = log.read(offset, max_bytes=1 << 20, max_offset=log.log_end_offset)
        except KafkaError as error:
            raise InvariantViolation(f"every written record can be read: {error}") from error
        if read.end_offset <= offset:
            raise InvariantViolation(f"every written record can be read: {log} has no batch at offset {offset}")
        found += records_in(bytes(read.records))
        offset = read.end_offset
    return found


def records_in(data: bytes) -> Iterator[StoredRecord]:
    for position, header in iterate_batches(data):
        for record in read_records(data, position, header, decompressed_bytes_max=1 << 24):
            yield StoredRecord(
                record.offset,
                header.partition_leader_epoch,
                header.producer_id,
                header.producer_epoch,
                header.base_sequence + record.offset - header.base_offset if header.producer_id >= 0 else -1,
                record.key,
                record.value,
                header.is_transactional,
                header.is_control,
            )


class _NoLock:
    """Replaces the lock of the data directory, because a machine has only one process."""

    def claim(self) -> None:
        pass

    def changing_files(self) -> AbstractContextManager[bool]:
        return nullcontext(True)

    def release(self) -> None:
        pass


class SimulatedBroker:
    """A broker that can be started, killed, paused and restarted. `failure` is the reason if it stopped by itself."""

    def __init__(self, world: World, node_id: int, machine: SimulatedMachine, settings: Mapping[str, str]) -> None:
        self.world = world
        self.node_id = node_id
        self.machine = machine
        self._settings = {**settings, "node.id": str(node_id), "log.dirs": DATA_DIRECTORY}
        self.node: Node | None = None
        self.process: Process | None = None
        self.has_joined = False
        self.failure = ""
        self.refused_starts: list[RefusedStart] = []
        # Counts how often an operator has replaced or removed the metadata log.
        self.metadata_log = 0
        # Of the metadata directory. A copy of the files has another one.
        self.inode = "original"
        # An operator has changed files since the broker ran. Until it has joined, the in-sync sets do not show that.
        self.has_changed_files = False
        # This share of the crashes during a disk operation are power failures. The others are kills.
        self.power_loss_share = 0.5
        # Writing a reserve would slow every simulated start.
        self.reserve_bytes_max = 0
        # Replaces the `WorkingClock`, which ends slices of long work at random.
        self.working_ms: Callable[[], int] | None = None
        # Called directly before the process is killed, also when it has stopped by itself.
        self.before_exit: Callable[[SimulatedBroker], None] | None = None
        # Called when the process has ended, for any reason.
        self.on_exit: Callable[[SimulatedBroker], None] | None = None

    @cached_property
    def config(self) -> BrokerConfig:
        """Parsed at the first use, because many tests start only one of the nodes. A test may replace it."""
        return BrokerConfig.from_properties(self._settings)

    # --- starting and stopping ---

    def start(self) -> None:
        machine = self.machine
        self.process = machine.start_process()
        machine.disk.on_crash, machine.disk.on_sync = self._stopped_by_disk, self._check_sync
        self.has_joined, self.failure = False, ""
        self.process.spawn(self._live(self.process), name="node")

    async def _live(self, process: Process) -> None:
        machine = self.machine
        before = contents(machine.disk)
        self.node = node = Node(
            self.config,
            Platform(
                filesystem=machine.disk,
                clock=machine.clock,
                monotonic_s=machine.clock.monotonic_s,
                uptime_ms=machine.clock.monotonic_ms,
                rng=process.rng,
                lock_directory=lambda directory: _NoLock(),
                reserve_bytes_max=self.reserve_bytes_max,
                new_worker=lambda name: SimulatedWorker(process.loop),
                look_up=process.world.network.look_up,
                working_ms=self.working_ms or WorkingClock(process.rng).now_ms,
                open_object_store=partial(open_object_store, process),
                locate=lambda directory: (self.inode, f"{machine.name}:{directory}"),
                changed_ms=lambda path: 0,
                read_boot_id=lambda: str(machine.boot),
            ),
        )
        try:
            await self._serve(node)
        except (StorageError, OSError, UnknownMetadata, WrongDirectory) as error:
            self.failure = str(error)
            if isinstance(error, REFUSALS) and not self.has_joined:
                after = contents(machine.disk)
                changed = sorted(path for path in before.keys() | after.keys() if before.get(path) != after.get(path))
                self.refused_starts.append(RefusedStart(self.node_id, self.failure, tuple(changed)))
        self.world.after(0, self._ended_by_itself, process)

    async def _serve(self, node: Node) -> None:
        """As `broker.running` does it in production."""
        await node.start()
        self.has_joined = True
        self.has_changed_files = False
        await node.stop_requested.wait()
        if node.failure:
            self.failure = node.failure
            await node.leave()
        else:
            await node.stop()

    def _check_sync(self, path: str) -> None:
        """The start and the stop may block."""
        if self.has_joined and self.process and self.node and not self.node.stop_requested.is_set():
            check_sync(self.process, path)

    def ask_to_stop(self) -> None:
        """Send SIGTERM."""
        assert self.process is not None and self.node is not None
        self.process.loop.call_soon(self.node.stop_requested.set)

    def _ended_by_itself(self, process: Process) -> None:
        if not process.is_dead:
            self.kill()

    def _stopped_by_disk(self) -> None:
        """The disk crashed during an operation. The process stops at once, and the machine in the next event."""
        assert self.process is not None
        self.process.end()
        self.world.after(0, self._found_dead, self.process, self.machine.rng.random() < self.power_loss_share)

    def _found_dead(self, process: Process, loses_power: bool) -> None:
        if self.machine.process is process:
            if loses_power:
                self.power_loss()
            else:
                self.kill()

    def kill(self) -> None:
        self._before_exit()
        self.machine.kill()
        self._on_exit()

    def power_loss(self) -> None:
        self._before_exit()
        self.machine.power_loss()
        self._on_exit()

    def _before_exit(self) -> None:
        if self.before_exit is not None:
            self.before_exit(self)

    def _on_exit(self) -> None:
        self.node = None
        self.has_joined = False
        if self.on_exit is not None:
            self.on_exit(self)

    def pause(self) -> None:
        assert self.process is not None
        self.process.pause()

    def resume(self) -> None:
        assert self.process is not None
        self.process.resume()

    # --- state ---

    @property
    def is_running(self) -> bool:
        return self.process is not None and not self.process.is_dead

    @property
    def is_paused(self) -> bool:
        return self.process is not None and not self.process.is_dead and self.process.is_paused

    @property
    def table(self) -> PartitionTable | None:
        # Not with `_read`: the checks during a run need it most often.
        try:
            return None if self.node is None else self.node._partitions
        except AttributeError:
            return None

    @property
    def publisher(self) -> MetadataPublisher | None:
        return self._read(lambda node: node._publisher)

    @property
    def image(self) -> MetadataImage:
        try:
            return EMPTY_IMAGE if self.node is None else self.node._publisher.image
        except AttributeError:
            return EMPTY_IMAGE

    @property
    def quorum(self) -> RaftQuorum | None:
        return self._read(lambda node: node._metadata_services.quorum)

    @property
    def directory_id(self) -> bytes | None:
        return self._read(lambda node: node._metadata_services._directory_id)

    @property
    def incarnation_id(self) -> bytes | None:
        return self._read(lambda node: node._metadata_services.incarnation_id)

    @property
    def transactions(self) -> dict[str, Transaction]:
        """The transactional ids that this node coordinates."""
        coordinator = self._read(lambda node: node._coordinators.transactions)
        shards = () if coordinator is None else coordinator._runtime.shards()
        return {key: transaction for shard in shards for key, transaction in shard.transactions.items()}

    def _read(self, attribute: Callable[[Node], T]) -> T | None:
        """An attribute of the node, or None before the node has created it.

        It is not a string, so that mypy notices when the attribute is renamed."""
        try:
            return None if self.node is None else attribute(self.node)
        except AttributeError:
            return None

    def leads(self, topic: str, index: int) -> bool:
        partition = self.table.find(topic, index) if self.table is not None else None
        return partition is not None and partition.leading is not None

    def records(self, topic: str, index: int) -> list[StoredRecord]:
        """All records of the partition as this replica knows them, including control records.

        Those that are not in its log any more are read from the object store."""
        partition = self.table.find(topic, index) if self.table is not None else None
        if partition is None:
            return []
        copied: list[StoredRecord] = []
        if partition.log_start_offset < partition.log.log_start_offset:
            copies = self.image.remote_logs[partition.topic_id, index]
            for segment, data in copied_data(self.world, partition.topic_id, index, copies):
                first = max(segment.start_offset, partition.log_start_offset)
                last = min(segment.end_offset, partition.log.log_start_offset) - 1
                copied += [record for record in records_in(data) if first <= record.offset <= last]
        return copied + stored_records(partition.log)

    async def health(self) -> list[Finding]:
        """The warnings of this node, as its admin port shows them. Run it in the node's process."""
        assert self.node is not None
        return await self.node._health.findings()

    def state(self) -> str:
        """A description of the broker for error messages."""
        if not self.is_running:
            return f"{self} is down {self.failure}"
        how = "is paused" if self.is_paused else "joined" if self.has_joined else "is starting"
        quorum = self.quorum
        leads = "" if quorum is None else f", term {quorum.term}, controller {quorum.leader_id}"
        lines = [f"{self.process} {how}{leads}, metadata {self.image.metadata_offset} {self.failure}"]
        for partition in self.table or ():
            assigned = self.image.partition(partition.topic, partition.index)
            role = "leads" if partition.leading else "follows" if partition.following else "has no role in"
            lines.append(
                f"    {role} {partition}: {partition.log.log_start_offset}..{partition.log.log_end_offset}, "
                f"high watermark {partition.high_watermark}, {assigned} {partition.log.refusal}"
            )
        return "\n  ".join(lines)

    def __repr__(self) -> str:
        return f"node {self.node_id}"
