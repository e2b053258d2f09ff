"""What `storage format` chooses for a cluster that does not exist yet, in three files of the data directory.

    first-users         metadata records: users, without which nobody could log in to create one, and feature levels
    first-cluster-id    the id of the cluster
    first-controllers   the voters with which it begins (KIP-853), in the form of `--initial-controllers`

The node that creates the cluster writes the first two into the metadata log. The voters count until the log has its
own, and only if controller.quorum.voters is not set.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from millstream.broker.config import ConfigError, parse_voters
from millstream.broker.log import find_partitions
from millstream.broker.metadata import (
    FeatureLevelRecord,
    MetadataRecord,
    UserScramCredentialRecord,
    decode_records,
    encode_records,
    scram_record,
)
from millstream.broker.network import Address
from millstream.broker.platform.data_directory import create_private
from millstream.broker.security import ITERATIONS_MIN, SALT_BYTES, SCRAM_MECHANISMS, credential_of, salt_password
from millstream.broker.text.hosts import host_and_port
from millstream.wal import Filesystem, OsFilesystem, read_atomic, write_atomically

FILE_NAME = "first-users"
CLUSTER_ID_FILE = "first-cluster-id"
CONTROLLERS_FILE = "first-controllers"

_WITH_DIRECTORY = re.compile(r"(.*:[0-9]+):([\w-]{22})", re.ASCII)


@dataclass(frozen=True, slots=True)
class FirstController:
    address: Address
    # In Kafka's text format. Empty if the node chooses it.
    directory_id: str = ""


FirstControllers = Mapping[int, FirstController]


def write_first_users(
    filesystem: Filesystem,
    directory: str,
    passwords: Mapping[str, str],
    mechanisms: Sequence[str],
    *,
    iterations: int = ITERATIONS_MIN,
) -> list[MetadataRecord]:
    """Store SCRAM credentials of these users for the cluster's first start, one for each mechanism.

    `passwords` is by user name. Existing credentials are replaced. Returns the new ones. Raises StorageError."""
    create_private(directory)
    changed = {(user, SCRAM_MECHANISMS[mechanism]) for user in passwords for mechanism in mechanisms}
    records = [
        record
        for record in read_first_users(filesystem, directory)
        if not isinstance(record, UserScramCredentialRecord) or (record.name, record.mechanism) not in changed
    ]
    added: list[MetadataRecord] = []
    for user, password in passwords.items():
        for mechanism in mechanisms:
            salt = secrets.token_bytes(SALT_BYTES)
            salted = salt_password(mechanism, password, salt, iterations)
            credential = credential_of(mechanism, salted, salt, iterations)
            added.append(scram_record(user, SCRAM_MECHANISMS[mechanism], credential))
    write_atomically(filesystem, f"{directory}/{FILE_NAME}", encode_records([*records, *added]))
    return added


def write_first_features(filesystem: Filesystem, directory: str, levels: Mapping[str, int]) -> None:
    """Store the levels that these features get in place of the newest. Raises StorageError."""
    create_private(directory)
    users = [each for each in read_first_users(filesystem, directory) if not isinstance(each, FeatureLevelRecord)]
    records = [*users, *(FeatureLevelRecord(name, level) for name, level in levels.items())]
    write_atomically(filesystem, f"{directory}/{FILE_NAME}", encode_records(records))


def read_first_users(filesystem: Filesystem, directory: str) -> Sequence[MetadataRecord]:
    """The records that create the users and set the chosen feature levels. Raises StorageError."""
    data = read_atomic(filesystem, f"{directory}/{FILE_NAME}")
    return [] if data is None else decode_records(data)


def write_first_cluster_id(filesystem: Filesystem, directory: str, cluster_id: str) -> None:
    """Store the id that the new cluster will get. Raises StorageError."""
    create_private(directory)
    write_atomically(filesystem, f"{directory}/{CLUSTER_ID_FILE}", cluster_id.encode())


def read_first_cluster_id(filesystem: Filesystem, directory: str) -> str:
    """Returns the id that was chosen for the new cluster, or "" if none was. Raises StorageError."""
    return (read_atomic(filesystem, f"{directory}/{CLUSTER_ID_FILE}") or b"").decode()


def parse_first_controllers(source: str, text: str) -> FirstControllers:
    """Parse `id@host:port:directory,...`. The directory ids are optional. Raises ConfigError, which names `source`."""
    entries = [entry.strip() for entry in text.split(",")]
    parts = [found.groups() if (found := _WITH_DIRECTORY.fullmatch(each)) else (each, "") for each in entries]
    directories = [directory_id for _, directory_id in parts if directory_id]
    if len(set(directories)) < len(directories) or "A" * 22 in directories:
        raise ConfigError(f"{source}: each controller needs its own directory id from `storage random-uuid`", key=None)
    try:
        voters = parse_voters(source, [voter for voter, _ in parts])
    except ConfigError as error:
        raise ConfigError(f"{error}. Example: 1@kafka-1:9093:JEXY6aqzQY-32P5TStzaFg", key=None) from None
    return {
        voter.node_id: FirstController((voter.address.host, voter.address.port), directory_id)
        for voter, (_, directory_id) in zip(voters, parts, strict=True)
    }


def write_first_controllers(filesystem: Filesystem, directory: str, controllers: FirstControllers) -> None:
    """Store the voters of the new cluster. Without any, remove those that are stored. Raises StorageError, OSError."""
    path = f"{directory}/{CONTROLLERS_FILE}"
    entries = [
        f"{node_id}@{host_and_port(*each.address)}:{each.directory_id}".removesuffix(":")
        for node_id, each in controllers.items()
    ]
    if entries:
        create_private(directory)
        write_atomically(filesystem, path, ",".join(entries).encode())
    elif filesystem.exists(path):
        filesystem.remove(path)
        filesystem.sync_directory(directory)


def read_first_controllers(filesystem: Filesystem, directory: str) -> FirstControllers:
    """Empty if no voters were chosen. Raises StorageError, and ConfigError if the file is invalid."""
    path = f"{directory}/{CONTROLLERS_FILE}"
    data = read_atomic(filesystem, path)
    return {} if data is None else parse_first_controllers(path, data.decode(errors="replace"))


def was_used(directory: str) -> bool:
    """Whether a node has used the directory: it has a metadata log, `meta.properties` or a partition.

    Partitions count because a directory that has lost its metadata must not be prepared as a new one."""
    names = os.listdir(directory) if os.path.isdir(directory) else []
    return (
        "metadata" in names or "meta.properties" in names or bool(names and find_partitions(OsFilesystem(), directory))
    )
