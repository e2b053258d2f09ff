"""`meta.properties`, which identifies the node and cluster of a data directory. Kafka's file format, version 1.

    version=1
    cluster.id=MkU3OEVBNTcwNTJENDM2Qg
    node.id=1
    directory.id=Hl5n0UcfT3iC6kYbNMTd3Q

Written when the directory is first used. It only changes if the cluster id was not known yet: then the id is added
later. Ids are UUIDs in Kafka's text format, URL-safe base64 without padding.
"""

from __future__ import annotations

import base64
import random
from collections.abc import Callable
from dataclasses import dataclass

from millstream.broker.platform.data_directory import UnusableDirectory
from millstream.wal import Filesystem, make_directory_durably, read_atomic, write_atomically

FILE_NAME = "meta.properties"
_VERSION = "1"
_UNGUESSABLE = random.SystemRandom()


class WrongDirectory(UnusableDirectory):
    """The data directory belongs to another node or cluster. The message says which, and what to do."""


@dataclass(frozen=True, slots=True)
class MetaProperties:
    """The contents of `meta.properties`. `cluster_id` is "" if it is not known yet."""

    cluster_id: str
    node_id: int
    directory_id: str


def new_uuid(rng: random.Random = _UNGUESSABLE) -> bytes:
    """A random UUID of version 4. Its text never starts with "-", so that it does not look like an option."""
    while True:
        raw = bytearray(rng.randbytes(16))
        raw[6] = raw[6] & 0x0F | 0x40
        raw[8] = raw[8] & 0x3F | 0x80
        if not uuid_text(bytes(raw)).startswith("-"):
            return bytes(raw)


def uuid_text(uuid: bytes) -> str:
    """The UUID in Kafka's text format, 22 characters."""
    return base64.urlsafe_b64encode(uuid).rstrip(b"=").decode("ascii")


def load_or_create_meta_properties(
    filesystem: Filesystem,
    data_directory: str,
    *,
    node_id: int,
    cluster_id: str = "",
    directory_id: str = "",
    begins_cluster: bool = True,
    make_uuid: Callable[[], bytes] = new_uuid,
) -> MetaProperties:
    """Return the contents of `meta.properties`. Creates the file if it does not exist.

    If `begins_cluster`, a new file gets `cluster_id`, or a random id if that is empty. Otherwise it gets no cluster id.
    It gets `directory_id`, or a random one if that is empty.
    Raises StorageError, and WrongDirectory if the directory belongs to another node or cluster, or the file is invalid.
    """
    properties = check_meta_properties(filesystem, data_directory, node_id=node_id)
    if properties is None:
        new_id = (cluster_id or uuid_text(make_uuid())) if begins_cluster else ""
        created = MetaProperties(new_id, node_id, directory_id or uuid_text(make_uuid()))
        make_directory_durably(filesystem, data_directory)
        write_meta_properties(filesystem, data_directory, created)
        return created
    if begins_cluster and not properties.cluster_id:
        raise WrongDirectory(f"{data_directory}/{FILE_NAME}: cluster.id is missing; restore the file from a backup")
    return properties


def check_meta_properties(filesystem: Filesystem, data_directory: str, *, node_id: int) -> MetaProperties | None:
    """Returns the contents of the file, or None if it does not exist.

    Raises StorageError, and WrongDirectory if the directory belongs to another node, or the file is invalid."""
    properties = find_meta_properties(filesystem, data_directory)
    if properties is not None and properties.node_id != node_id:
        raise WrongDirectory(
            f"{data_directory} is the data directory of node {properties.node_id}, but node.id is {node_id}: "
            f"start it with node.id={properties.node_id}, or give this node another directory"
        )
    return properties


def read_meta_properties(filesystem: Filesystem, data_directory: str) -> MetaProperties:
    """Returns the contents of the file, which must exist.

    Raises StorageError, and WrongDirectory if this is not the data directory of a node."""
    properties = find_meta_properties(filesystem, data_directory)
    if properties is None:
        raise WrongDirectory(f"{data_directory} is not the data directory of a node: {FILE_NAME} is missing")
    return properties


def find_meta_properties(filesystem: Filesystem, data_directory: str) -> MetaProperties | None:
    """Returns the contents of the file, or None if it does not exist.

    Raises StorageError, and WrongDirectory if it is invalid."""
    path = f"{data_directory}/{FILE_NAME}"
    data = read_atomic(filesystem, path)
    return None if data is None else _decode(path, data)


def write_meta_properties(filesystem: Filesystem, data_directory: str, properties: MetaProperties) -> None:
    write_atomically(filesystem, f"{data_directory}/{FILE_NAME}", _encode(properties))


def _encode(properties: MetaProperties) -> bytes:
    lines = [
        f"version={_VERSION}",
        *([f"cluster.id={properties.cluster_id}"] if properties.cluster_id else []),
        f"node.id={properties.node_id}",
        f"directory.id={properties.directory_id}",
    ]
    return ("\n".join(lines) + "\n").encode("utf-8")


def _decode(path: str, data: bytes) -> MetaProperties:
    values: dict[str, str] = {}
    for line in data.decode("utf-8", errors="replace").splitlines():
        key, separator, value = line.strip().partition("=")
        if separator and not key.startswith("#"):
            values[key.strip()] = value.strip()
    if values.get("version") != _VERSION:
        raise WrongDirectory(f"{path}: version {values.get('version')!r} is unknown, only {_VERSION} is supported")
    missing = [key for key in ("node.id", "directory.id") if not values.get(key)]
    if missing:
        raise WrongDirectory(f"{path}: {', '.join(missing)} is missing; restore the file from a backup")
    if not values["node.id"].isdecimal():
        raise WrongDirectory(f"{path}: node.id={values['node.id']} is not a number; restore the file")
    return MetaProperties(values.get("cluster.id", ""), int(values["node.id"]), values["directory.id"])
