"""Decides whether a node may start, before anything on its disk changes.

A start that is refused leaves the data directory as it was. It can be repeated in a loop, and the directory can still
be restored. What is missing is never a reason to begin a new cluster:

| the metadata log | meta.properties | partitions | the start |
|---|---|---|---|
| exists | exists | | continues |
| exists | is missing | | is refused |
| is missing | has a cluster id | yes | is refused. A node that is only a broker copies the log of its cluster |
| is missing | has no cluster id, or is missing | yes | continues if other controllers have a running cluster |
| is missing | | no | continues: a new node. But a controller of several refuses if it has a cluster id |

A controller that has lost its log has also lost its votes. It must not vote again under the same directory id.

After these checks, a start can still fail: the disk fails during recovery, another process takes the node's port, or
the partitions do not fit the metadata of a restored or recovered cluster. The data is then as safe as after a crash.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.cluster import (
    FirstControllers,
    find_cluster,
    first_controllers,
    member_addresses,
    stands_alone,
    write_first_controllers,
)
from millstream.broker.config import BrokerConfig
from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.log import (
    find_partitions,
    is_deleted_partition,
    is_partition_file,
    remove_paths,
)
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    EMPTY_REMOTE_LOG,
    MetadataImage,
    is_recovered,
    name_partitions,
    recovered_end_offset,
)
from millstream.broker.metadata_log import (
    MetaProperties,
    WrongDirectory,
    check_meta_properties,
    is_metadata_log_file,
    new_uuid,
    read_metadata,
    uuid_text,
)
from millstream.broker.network import PeerConnector
from millstream.broker.node.listeners import NodeListeners
from millstream.broker.node.newer_formats import refuse_newer_entries, refuse_newer_files
from millstream.broker.node.optional_parts import OptionalParts
from millstream.broker.node.security import NodeSecurity
from millstream.broker.partition import Partition
from millstream.broker.platform.disk_reserve import RESERVE_FILE
from millstream.broker.platform.free_space import FreeSpace
from millstream.broker.platform.host_names import HostNames
from millstream.broker.platform.platform import Platform
from millstream.broker.platform.trial_filesystem import TrialFilesystem
from millstream.wal import Filesystem, StorageError, is_journal_leftover, remove_own_files

METADATA, JOURNAL = "metadata", "journal"
# The free space that a start needs: it writes a few small files, and the first entries of the metadata log.
FREE_BYTES_MIN = 256 * 1024
# Names of files that identify a data directory of Apache Kafka.
KAFKAS_NAMES = frozenset({"__cluster_metadata-0", "bootstrap.checkpoint"})


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """What a node found in its data directory. `metadata` is empty without a metadata log."""

    path: str
    properties: MetaProperties | None = None
    metadata: MetadataImage = EMPTY_IMAGE
    partitions: Sequence[str] = ()
    first_controllers: FirstControllers = field(default_factory=dict)

    @property
    def cluster_id(self) -> str:
        """The cluster id in `meta.properties`, or "" if it is not known."""
        return "" if self.properties is None else self.properties.cluster_id

    @property
    def must_find_cluster(self) -> bool:
        """Whether this node must join an existing cluster, because its partitions belong to one."""
        return bool(self.partitions) and not self.metadata.cluster_id

    @property
    def has_own_partitions(self) -> bool:
        """Whether all partitions certainly belong to the cluster that the node is in, or joins."""
        return bool(self.cluster_id) or not self.partitions


async def check_start(
    config: BrokerConfig,
    platform: Platform,
    security: NodeSecurity,
    listeners: NodeListeners,
    optional: OptionalParts,
    on_checked: Callable[[], None],
) -> DataDirectory:
    """Check everything that can prevent the start, and change nothing.

    The exceptions say what to do. `on_checked` is called when the files allow the start.

    Raises WrongDirectory, UnknownMetadata, StorageError, ConfigError, and OSError if a port is in use."""
    found = check_data_directory(config, platform.filesystem)
    optional.check_remote_logs(found.metadata)
    optional.check_setup(found.metadata, is_alone=stands_alone(config, found.first_controllers))
    on_checked()
    security.load()
    await listeners.check_addresses()
    await optional.check_settings()
    if found.must_find_cluster:
        names = HostNames(platform.look_up, lambda: platform.clock.monotonic_ms() / 1000)
        connector = partial(PeerConnector, asyncio.get_running_loop(), names=names, jitter=platform.rng.random)
        await _find_cluster(found, config, connector(security=security.security_of_controllers))
    return found


def forget_votes(found: DataDirectory, filesystem: Filesystem) -> None:
    """Remove the unused metadata log and identity of a node that joins a running cluster with its old partitions.

    If `meta.properties` has no cluster id, it is removed, so the node gets a new directory id. The controllers then do
    not take it for the voter whose votes were lost."""
    # This metadata log has no entry of any cluster.
    remove_own_files(filesystem, f"{found.path}/{METADATA}", is_metadata_log_file)
    if found.first_controllers:
        write_first_controllers(filesystem, found.path, {})  # they are those of a cluster that has begun long ago
    if found.properties is not None and not found.cluster_id:
        filesystem.remove(f"{found.path}/meta.properties")


def check_data_directory(config: BrokerConfig, filesystem: Filesystem) -> DataDirectory:
    """Read and check the data directory, and change nothing.

    Raises WrongDirectory, UnknownMetadata and StorageError."""
    path = config.data_directory
    names = filesystem.list(path) if filesystem.exists(path) else []
    if METADATA not in names and not KAFKAS_NAMES.isdisjoint(names):
        raise WrongDirectory(
            f"{path} is a data directory of Apache Kafka, and was not changed: choose another data directory for this "
            "node (log.dirs)"
        )
    found = DataDirectory(
        path,
        check_meta_properties(filesystem, path, node_id=config.node_id),
        read_metadata(TrialFilesystem(filesystem), f"{path}/{METADATA}") if METADATA in names else EMPTY_IMAGE,
        list(find_partitions(filesystem, path)) if names else [],
        first_controllers(config, filesystem),
    )
    refuse_newer_files(filesystem, path, names, found.partitions)
    if found.metadata.cluster_id:
        _check_identity(found, config.node_id)
        # Check for unreadable remote logs here only if there are no other controllers. Otherwise the local metadata may
        # be outdated, so `Node` does this check after it has joined its cluster.
        is_alone = stands_alone(config, found.first_controllers)
        if is_alone and (problem := unreadable_remote_logs(found.metadata, config)):
            raise WrongDirectory(problem)
    else:
        _check_lost_metadata(found, config)
    if JOURNAL in names:
        refuse_newer_entries(filesystem, f"{path}/{JOURNAL}")
    _check_free_space(filesystem, path)
    return found


def _check_identity(found: DataDirectory, node_id: int) -> None:
    known = found.metadata.cluster_id
    if found.properties is None:
        # Reuse the registered directory id, if any. With another id, the cluster would take the directory for a new
        # one.
        registered = found.metadata.brokers.get(node_id)
        directory_id = uuid_text(registered.directory_id if registered and registered.directory_id else new_uuid())
        lines = rf"version=1\ncluster.id={known}\nnode.id={node_id}\ndirectory.id={directory_id}\n"
        raise WrongDirectory(
            f"{found.path}/meta.properties is missing, so it is not certain which node this directory belongs to. "
            f"Restore the file from a backup. If this is certainly the directory of node {node_id}, you can also "
            f"write the file again: printf '{lines}' > {shlex.quote(f'{found.path}/meta.properties')}"
        )
    if found.cluster_id not in ("", known):
        raise WrongDirectory(
            f"the metadata log belongs to cluster {known}, but meta.properties says {found.cluster_id}: "
            "one of them is from another data directory; restore the one that belongs here"
        )


def _check_lost_metadata(found: DataDirectory, config: BrokerConfig) -> None:
    """Refuse the start if the directory had a metadata log before, unless the node may copy it from others."""
    is_alone = stands_alone(config, found.first_controllers)
    # A cluster id without a metadata log is normal for a single node: its first start writes the id before the log.
    is_new = not found.partitions and (not found.cluster_id or (is_alone and config.is_broker))
    had_votes = config.is_controller and bool(found.cluster_id)
    if not is_new and (is_alone or had_votes):
        raise WrongDirectory(_lost_metadata(found, has_others=not is_alone))


def unreadable_remote_logs(image: MetadataImage, config: BrokerConfig) -> str:
    """Return an error message if topics have records in an object store although tiered storage is off, or else "".

    The node must not serve clients in that case, as in Kafka: consumers would silently skip those records."""
    if not config.is_broker or config.remote_log_storage_system_enable:
        return ""
    tiered = {topic_id for (topic_id, _), remote_log in image.remote_logs.items() if remote_log.segments}
    names = [topic.name for topic_id, topic in image.topics_by_id.items() if topic_id in tiered]
    if not names:
        return ""
    return (
        f"topic {min(names)} has records in an object store, but remote.log.storage.system.enable is false. Set it "
        "to true, and rsm.config.url to that store. A restored copy may use the store of its original: it reads "
        "those objects and deletes none. To turn tiered storage off, first turn it off for each topic"
    )


def refuse_missing_store(partitions: Iterable[Partition], image: MetadataImage, config: BrokerConfig) -> None:
    """Raises WrongDirectory if tiered storage is off, although the store may have records that the metadata has lost.

    Consumers and queues would skip those records."""
    if config.remote_log_storage_system_enable:
        return
    if lacking := [str(each) for each in partitions if _awaits_uploads(each, image)]:
        raise WrongDirectory(
            f"the recovered partitions {name_partitions(lacking)} may have records in an object store. Set "
            "remote.log.storage.system.enable=true and the former rsm.config.* settings. To give those records up, "
            "start with an empty directory as the store, and turn tiered storage off for their topics"
        )


def _awaits_uploads(partition: Partition, image: MetadataImage) -> bool:
    if not partition.log.config.remote_storage_enable or not is_recovered(image, partition.topic_id):
        return False
    listed_end = image.remote_logs.get(partition.key, EMPTY_REMOTE_LOG).next_offset
    was_absent = not listed_end and recovered_end_offset(image, *partition.key) == 0
    return was_absent or partition.log.log_start_offset > listed_end


async def _find_cluster(found: DataDirectory, config: BrokerConfig, connector: PeerConnector) -> None:
    voters = member_addresses(config) or {node_id: each.address for node_id, each in found.first_controllers.items()}
    servers = [(server.host, server.port) for server in config.controller_quorum_bootstrap_servers]
    others = [*(address for node_id, address in voters.items() if node_id != config.node_id), *servers]
    cluster_id = await find_cluster(connector, list(dict.fromkeys(others)), node_id=config.node_id)
    if not cluster_id:
        raise WrongDirectory(
            _lost_metadata(found, has_others=True) + ". No running cluster was found that it could join"
        )
    if found.cluster_id not in ("", cluster_id):
        raise WrongDirectory(
            f"{found.path} belongs to cluster {found.cluster_id}, but the controllers to cluster {cluster_id}: choose "
            "another data directory for this node (log.dirs), or correct the addresses of the controllers"
        )


def _lost_metadata(found: DataDirectory, *, has_others: bool) -> str:
    """The error message for a lost metadata log: what is missing, and what the operator can do."""
    path, count = found.path, len(found.partitions)
    missing = METADATA if found.cluster_id else f"{METADATA} and meta.properties"
    has = f"has {count} partitions (such as {found.partitions[0]})" if count else "is that of a controller"
    ways = ["choose another data directory for this node (log.dirs)"]
    if has_others:
        first = "remove meta.properties" if found.cluster_id else "start the other controllers"
        ways.append(f"{first}, so that this node joins its running cluster with its partitions")
    elif found.cluster_id and os.path.isdir(copy := f"{path}/{PROCESSES_DIRECTORY}/1/{METADATA}"):
        ways.append(f"copy {copy} to {path}/{METADATA}, which keeps all settings, users and ACLs")
    when = "most controllers lack it" if has_others else "the cluster has other nodes"
    ways.append(f"copy {METADATA}/ from a stopped broker if {when} (each broker has a complete copy)")
    ways.append(f"restore {missing} from a backup, which lacks newer topics")
    if count:
        ways.append(f"run `millstream recover --data {path}` to begin a new cluster with the partitions")
    return f"{path} {has}, but its metadata log is missing. Nothing was changed. You can {', or '.join(ways)}"


def make_room(filesystem: Filesystem, path: str, space: FreeSpace) -> None:
    """Free space if the disk is full: remove unneeded files, and then the file that reserves space for this case.

    This is the first step of a start that changes the disk."""
    if filesystem.exists(path) and not space.has_room(FREE_BYTES_MIN):
        remove_paths(filesystem, _unneeded(filesystem, path))
    space.reserve.release_for_start()


def _unneeded(filesystem: Filesystem, path: str) -> list[str]:
    """Directories of deleted partitions, and spare segments of the journal."""
    names = filesystem.list(path) if filesystem.exists(path) else []
    in_journal = filesystem.list(f"{path}/{JOURNAL}") if JOURNAL in names else []
    spares = [f"{path}/{JOURNAL}/{name}" for name in in_journal if is_journal_leftover(name)]
    return [*spares, *(f"{path}/{name}" for name in names if is_deleted_partition(name))]


def _spare_bytes(filesystem: Filesystem, path: str) -> int:
    """The bytes that `make_room` can free: the reserve file, deleted partitions and spare journal segments."""
    files = [f"{path}/{RESERVE_FILE}"] if filesystem.exists(f"{path}/{RESERVE_FILE}") else []
    for each in _unneeded(filesystem, path):
        if is_deleted_partition(os.path.basename(each)):
            files += [f"{each}/{name}" for name in filesystem.list(each) if is_partition_file(name)]
        else:
            files.append(each)
    return sum(map(filesystem.size, files))


def _check_free_space(filesystem: Filesystem, path: str) -> None:
    existing = path
    while not filesystem.exists(existing):
        existing = os.path.dirname(existing) or "."
        if existing == ".":
            break
    missing_bytes = FREE_BYTES_MIN - filesystem.free_bytes(existing)
    if missing_bytes > 0 and _spare_bytes(filesystem, path) < missing_bytes:
        raise StorageError(
            f"the disk of {path} is full (No space left on device): free at least {FREE_BYTES_MIN // 1024} KiB, and "
            "start the node again"
        )
