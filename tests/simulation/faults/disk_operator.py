"""An operator who works on the data directories of stopped nodes.

Some files are destroyed, some are returned later. `invariants_of_files` says what may be destroyed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from random import Random

from millstream.broker.log.files.own_files import parse_directory_name
from millstream.broker.metadata import NO_LEADER
from simulation.faults.stored_files import copy_of_directory, cut_end, put, take
from simulation.invariants.files import Losses, Replica
from simulation.invariants.last_seen import LastSeen
from simulation.machines.broker import DATA_DIRECTORY, SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.file_names import Node, SimulatedDirectory

METADATA, IDENTITY, JOURNAL = "metadata", "meta.properties", "journal"


@dataclass(slots=True)
class Away:
    """Files that the operator has moved to another place, by path. `metadata_end` is that of the node at this time."""

    broker: SimulatedBroker
    files: dict[str, Node]
    metadata_end: int | None
    replicas: frozenset[Replica]

    @property
    def has_metadata(self) -> bool:
        return not {"", METADATA, IDENTITY}.isdisjoint(self.files)


@dataclass(frozen=True, slots=True)
class Copy:
    """A copy of a data directory."""

    data: SimulatedDirectory
    metadata_end: int | None


class DiskOperator:
    """`record` is called with a description of each deed."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        rng: Random,
        record: Callable[[str], None],
        *,
        deeds: tuple[str, ...] | None = None,
    ) -> None:
        self._brokers = cluster.brokers
        self._rng = rng
        self._record = record
        self._deeds = DEEDS if deeds is None else deeds
        self.last_seen = LastSeen(cluster)
        self.away: list[Away] = []
        self._lost: frozenset[Replica] = frozenset()
        self._copies: dict[SimulatedBroker, Copy] = {}
        # The node that got an empty data directory. With a second one, they would be a majority, and a new cluster.
        self._emptied: SimulatedBroker | None = None

    def forget_losses(self) -> None:
        """All replicas are in sync again, and all nodes have their votes."""
        assert not self.away
        self._lost = frozenset()
        self._emptied = None

    def act(self, stopped: Sequence[SimulatedBroker]) -> None:
        """Do something to the files of one of these nodes, or exchange the disks of two."""
        complete = [
            broker
            for broker in stopped
            if broker.machine.disk.exists(DATA_DIRECTORY) and not any(away.broker is broker for away in self.away)
        ]
        deed = self._rng.choice(self._deeds)
        if deed == "swap_disks" and len(complete) > 1:
            self._swap_disks(*self._rng.sample(complete, 2))
        elif deed != "swap_disks" and complete:
            getattr(self, f"_{deed}")(self._rng.choice(complete))

    # --- what may be destroyed ---

    def _may_lose(self, broker: SimulatedBroker, replicas: Iterable[Replica], metadata_end: int | None) -> bool:
        """Note the loss, if the cluster must keep everything in spite of it. The node then has `metadata_end`."""
        seen = self.last_seen
        ends = {**seen.metadata_ends, broker.node_id: metadata_end}
        lost = frozenset(replica for replica in self._lost if not self._is_copied(replica))
        losses = Losses(
            lost.union(replicas),
            {node_id: end for node_id, end in ends.items() if end is not None},
            frozenset().union(*(away.replicas for away in self.away if away.broker is not broker)),
        )
        if not all(losses.spare_records_of(image) for image in seen.possible_images()):
            return False
        if not losses.spare_metadata(seen.voters, seen.image.metadata_offset):
            return False
        self._lost = losses.replicas
        seen.metadata_ends = dict(losses.metadata_ends)
        return True

    def _is_copied(self, replica: Replica) -> bool:
        """Whether the replica is in sync again. `Checker` verifies that such replicas are complete."""
        node_id, topic_id, index = replica
        topic, broker = self.last_seen.image.topics_by_id.get(topic_id), self._brokers[node_id]
        if topic is None or not broker.has_joined or broker.has_changed_files:
            return False
        partition = topic.partitions[index]
        return node_id in partition.isr and partition.leader != NO_LEADER

    def may_lose_ends(self, broker: SimulatedBroker) -> bool:
        """Whether this node may lose the last records of all its replicas, because they were not synced."""
        return self._may_lose(broker, self._replicas(broker), self._metadata_end(broker))

    def _metadata_end(self, broker: SimulatedBroker) -> int | None:
        return self.last_seen.metadata_ends.get(broker.node_id)

    def _replicas(self, broker: SimulatedBroker) -> list[Replica]:
        return [
            (broker.node_id, topic.topic_id, partition.partition)
            for topic in self.last_seen.image.topics_by_id.values()
            for partition in topic.partitions
            if broker.node_id in partition.replicas
        ]

    def _replicas_in(self, broker: SimulatedBroker, directories: Iterable[str]) -> list[Replica]:
        identities = {parse_directory_name(name) for name in directories}
        topics = self.last_seen.image.topics_by_id
        return [
            (node_id, topic_id, index)
            for node_id, topic_id, index in self._replicas(broker)
            if (topics[topic_id].name, index) in identities
        ]

    # --- files ---

    def _take(self, broker: SimulatedBroker, name: str) -> Node | None:
        """Remove a file or directory in the data directory, or the data directory itself if `name` is empty."""
        path = f"{DATA_DIRECTORY}/{name}".rstrip("/")
        broker.has_changed_files = True
        if name in ("", METADATA):
            broker.metadata_log += 1
        return take(broker.machine.disk, path) if broker.machine.disk.exists(path) else None

    def _put(self, broker: SimulatedBroker, name: str, files: Node) -> None:
        broker.has_changed_files = True
        if name in ("", METADATA):
            broker.metadata_log += 1
        put(broker.machine.disk, f"{DATA_DIRECTORY}/{name}".rstrip("/"), files)

    # --- deeds ---

    def _some_partitions(self, broker: SimulatedBroker) -> list[str]:
        """The names of one, several or all partition directories."""
        names = broker.machine.disk.list(DATA_DIRECTORY)
        partitions = [name for name in names if parse_directory_name(name) is not None]
        count = self._rng.choice((1, 2, len(partitions)))
        return sorted(self._rng.sample(partitions, min(count, len(partitions))))

    def _remove_partitions(self, broker: SimulatedBroker) -> None:
        if names := self._some_partitions(broker):
            self.delete_partitions(broker, names)

    def delete_partitions(self, broker: SimulatedBroker, names: Sequence[str]) -> bool:
        """Delete these directories, so that the node copies them. Returns False if no other node has everything."""
        if not self._may_lose(broker, self._replicas_in(broker, names), self._metadata_end(broker)):
            return False
        self._record(f"{', '.join(names)} of {broker} are deleted")
        for name in names:
            self._take(broker, name)
        return True

    def _cut_segments(self, broker: SimulatedBroker) -> None:
        """As a repair of the file system does after a power failure."""
        names = self._some_partitions(broker)
        disk = broker.machine.disk
        # Without synced records, the node cannot know which partitions are complete after a power failure.
        is_synced = broker.config.flush == "commit"
        lost = self._replicas_in(broker, names) if is_synced else self._replicas(broker)
        if names and self._may_lose(broker, lost, self._metadata_end(broker)):
            broker.machine.boot += 1
            broker.has_changed_files = True
            for name in names:
                directory = f"{DATA_DIRECTORY}/{name}"
                segments = [file for file in disk.list(directory) if file.endswith(".log")]
                size = self._rng.randrange(disk.size(f"{directory}/{segments[-1]}") + 1) if segments else 0
                if segments:
                    self._record(f"{name}/{segments[-1]} of {broker} is cut to {size} bytes")
                    cut_end(disk, f"{directory}/{segments[-1]}", size)

    def _remove_bookkeeping(self, broker: SimulatedBroker) -> None:
        """The journal or a checkpoint file. A tidy person does not know what they are for."""
        names = broker.machine.disk.list(DATA_DIRECTORY)
        unknown = [name for name in names if name == JOURNAL or name.endswith("-checkpoint")]
        if unknown and self._may_lose(broker, self._replicas(broker), self._metadata_end(broker)):
            name = self._rng.choice(unknown)
            self._record(f"{name} of {broker} is deleted")
            self._take(broker, name)

    def _remove_all_bookkeeping(self, broker: SimulatedBroker) -> None:
        names = broker.machine.disk.list(DATA_DIRECTORY)
        unknown = [name for name in names if name == JOURNAL or name.endswith("-checkpoint")]
        if self._may_lose(broker, self._replicas(broker), self._metadata_end(broker)):
            self._record(f"the journal and all checkpoint files of {broker} are deleted")
            for name in unknown:
                self._take(broker, name)

    def _remove_segment(self, broker: SimulatedBroker) -> None:
        names = self._some_partitions(broker)[:1]
        segments = [f"{name}/{file}" for name in names for file in self._files(broker, name) if file.endswith(".log")]
        if segments and self._may_lose(broker, self._replicas_in(broker, names), self._metadata_end(broker)):
            segment = self._rng.choice(segments)
            self._record(f"{segment} of {broker} is deleted")
            self._take(broker, segment)

    def _remove_indexes(self, broker: SimulatedBroker) -> None:
        """They can be built again."""
        names = self._some_partitions(broker)
        self._record(f"the indexes of {', '.join(names)} of {broker} are deleted")
        for name in names:
            for file in self._files(broker, name):
                if file.endswith("index"):
                    self._take(broker, f"{name}/{file}")

    def _copy_beside(self, broker: SimulatedBroker) -> None:
        """As people do before they repair something."""
        for name in self._some_partitions(broker):
            topic, _, index = name.rpartition("-")
            copy = self._rng.choice((f"{topic}_old-{index}", f"old-{name}", f"{name}.old"))
            self._record(f"{name} of {broker} is copied to {copy}")
            self._put(broker, copy, broker.machine.disk.names.directory(f"{DATA_DIRECTORY}/{name}"))

    def _copy_from_other_node(self, broker: SimulatedBroker) -> None:
        """Instead of letting the node copy the partitions by itself."""
        others = [each for each in self._brokers.values() if each is not broker and not each.is_running]
        other = self._rng.choice(others) if others else broker
        names = [
            name for name in self._some_partitions(broker) if other.machine.disk.exists(f"{DATA_DIRECTORY}/{name}")
        ]
        if other is broker or not names:
            return
        if self._may_lose(broker, self._replicas_in(broker, names), self._metadata_end(broker)):
            self._record(f"{broker} gets the files of {', '.join(names)} from {other}")
            for name in names:
                self._put(broker, name, other.machine.disk.names.directory(f"{DATA_DIRECTORY}/{name}"))

    def _files(self, broker: SimulatedBroker, name: str) -> list[str]:
        return broker.machine.disk.list(f"{DATA_DIRECTORY}/{name}")

    def _replace_disk(self, broker: SimulatedBroker) -> None:
        if not self.replace_disk(broker):
            self._unmount(broker)

    def replace_disk(self, broker: SimulatedBroker) -> bool:
        """As the maintenance guide says. Returns False if no other node has everything."""
        if self._emptied not in (None, broker) or not self._may_lose(broker, self._replicas(broker), None):
            return False
        self._emptied = broker
        self._record(f"{broker} gets an empty disk")
        self._take(broker, "")
        return True

    def _move_partitions_away(self, broker: SimulatedBroker) -> None:
        self._move_away(broker, *self._some_partitions(broker))

    def _move_metadata_away(self, broker: SimulatedBroker) -> None:
        self._move_away(broker, *self._rng.choice(((METADATA,), (IDENTITY,), (METADATA, IDENTITY))))

    def _unmount(self, broker: SimulatedBroker) -> None:
        """The node starts with an empty directory, and gets the old one later."""
        if self._emptied in (None, broker):
            self._move_away(broker, "")
            self._emptied = broker

    def _swap_disks(self, one: SimulatedBroker, other: SimulatedBroker) -> None:
        before = len(self.away)
        self._move_away(one, "")
        self._move_away(other, "")
        moved = self.away[before:]
        for number, away in enumerate(moved):
            # Alone, it gets its own disk again.
            self._put(away.broker, "", moved[number - 1].files[""])

    def _move_away(self, broker: SimulatedBroker, *names: str) -> None:
        is_partial = {"", METADATA, IDENTITY}.isdisjoint(names)
        replicas = frozenset(self._replicas_in(broker, names) if is_partial else self._replicas(broker))
        losses = Losses(self._lost, {}, replicas.union(*(away.replicas for away in self.away)))
        if not names or not all(losses.spare_records_of(image) for image in self.last_seen.possible_images()):
            return
        found = {name: files for name in names if (files := self._take(broker, name)) is not None}
        self._record(f"{', '.join(found) if '' not in found else 'the volume'} of {broker} is moved away")
        self.away.append(Away(broker, found, self._metadata_end(broker), replicas))
        self.last_seen.joined.discard(broker.node_id)

    def _copy_disk(self, broker: SimulatedBroker) -> None:
        self._record(f"the disk of {broker} is copied")
        data = copy_of_directory(broker.machine.disk.names.directory(DATA_DIRECTORY))
        self._copies[broker] = Copy(data, self._metadata_end(broker))
        self.last_seen.joined.discard(broker.node_id)

    def _restore_partitions(self, broker: SimulatedBroker) -> None:
        """Old copies of some partitions. The rest of the disk knows that they had more records."""
        copy = self._copies.get(broker)
        if copy is None:
            self._copy_disk(broker)
            return
        names = [name for name in self._some_partitions(broker) if name in copy.data.visible]
        if names and self._may_lose(broker, self._replicas_in(broker, names), self._metadata_end(broker)):
            self._record(f"{broker} gets old copies of {', '.join(names)}")
            for name in names:
                self._put(broker, name, copy.data.visible[name])

    def _restore_copy(self, broker: SimulatedBroker) -> None:
        """An old copy. The node has joined the cluster since, so the cluster can notice that."""
        copy = self._copies.get(broker)
        if copy is None or broker.node_id not in self.last_seen.joined:
            self._copy_disk(broker)
        elif self._may_lose(broker, self._replicas(broker), copy.metadata_end):
            self._record(f"{broker} gets an old copy of its disk")
            self._put(broker, "", copy.data)

    # --- returning files ---

    def return_files(self, away: Away) -> bool:
        """Put the files back. The node is stopped. Returns False if it has newer files that no other node has yet."""
        broker = away.broker
        what = ", ".join(away.files) if "" not in away.files else "the volume"
        metadata_end = away.metadata_end if away.has_metadata else self._metadata_end(broker)
        has_newer_files = broker.node_id in self.last_seen.joined
        if has_newer_files and not self._may_lose(broker, self._replaced_by(away), metadata_end):
            return False
        self._record(f"{what} of {broker} is returned")
        for name, files in away.files.items():
            self._put(broker, name, files)
        self.away.remove(away)
        return True

    def _replaced_by(self, away: Away) -> list[Replica]:
        """The replicas for which the returned files are old. Partitions that waited for this node are as they were."""
        broker, image = away.broker, self.last_seen.image
        replicas = self._replicas(broker) if away.has_metadata else self._replicas_in(broker, away.files)
        return [
            (node_id, topic_id, index)
            for node_id, topic_id, index in replicas
            if image.topics_by_id[topic_id].partitions[index].leader != NO_LEADER
        ]


DEEDS = (
    "remove_partitions",
    "remove_partitions",
    "cut_segments",
    "cut_segments",
    "replace_disk",
    "move_partitions_away",
    "move_partitions_away",
    "move_metadata_away",
    "move_metadata_away",
    "unmount",
    "copy_disk",
    "restore_copy",
    "restore_copy",
    "restore_partitions",
    "remove_bookkeeping",
    "swap_disks",
)
RARE_DEEDS = (
    "remove_all_bookkeeping",
    "remove_segment",
    "remove_segment",
    "remove_indexes",
    "copy_beside",
    "copy_from_other_node",
    "copy_from_other_node",
)
