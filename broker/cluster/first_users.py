"""The initial users and the id of a cluster that does not exist yet, as `kafka-storage format` sets them.

Without initial users, nobody could log in to create a user. The users and the id are kept in two files in the data
directory. The node that creates the cluster writes both into the metadata log. After that, the files have no effect.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Mapping, Sequence

from millstream.broker.log import find_partitions
from millstream.broker.metadata import (
    MetadataRecord,
    UserScramCredentialRecord,
    decode_records,
    encode_records,
    scram_record,
)
from millstream.broker.platform.data_directory import create_private
from millstream.broker.security import ITERATIONS_MIN, SALT_BYTES, SCRAM_MECHANISMS, credential_of, salt_password
from millstream.wal import Filesystem, OsFilesystem, read_atomic, write_atomically

FILE_NAME = "first-users"
CLUSTER_ID_FILE = "first-cluster-id"


def write_first_users(
    filesystem: Filesystem,
    directory: str,
    passwords: Mapping[str, str],
    mechanisms: Sequence[str],
    *,
    iterations: int = ITERATIONS_MIN,
) -> None:
    """Store SCRAM credentials of these users for the cluster's first start, one for each mechanism.

    `passwords` is by user name. Existing credentials are replaced. Raises StorageError."""
    create_private(directory)
    changed = {(user, SCRAM_MECHANISMS[mechanism]) for user in passwords for mechanism in mechanisms}
    records = [
        record
        for record in read_first_users(filesystem, directory)
        if not isinstance(record, UserScramCredentialRecord) or (record.name, record.mechanism) not in changed
    ]
    for user, password in passwords.items():
        for mechanism in mechanisms:
            salt = secrets.token_bytes(SALT_BYTES)
            salted = salt_password(mechanism, password, salt, iterations)
            credential = credential_of(mechanism, salted, salt, iterations)
            records.append(scram_record(user, SCRAM_MECHANISMS[mechanism], credential))
    write_atomically(filesystem, f"{directory}/{FILE_NAME}", encode_records(records))


def read_first_users(filesystem: Filesystem, directory: str) -> Sequence[MetadataRecord]:
    """The records that create the users. Raises StorageError."""
    data = read_atomic(filesystem, f"{directory}/{FILE_NAME}")
    return [] if data is None else decode_records(data)


def write_first_cluster_id(filesystem: Filesystem, directory: str, cluster_id: str) -> None:
    """Store the id that the new cluster will get. Raises StorageError."""
    create_private(directory)
    write_atomically(filesystem, f"{directory}/{CLUSTER_ID_FILE}", cluster_id.encode())


def read_first_cluster_id(filesystem: Filesystem, directory: str) -> str:
    """Returns the id that was chosen for the new cluster, or "" if none was. Raises StorageError."""
    return (read_atomic(filesystem, f"{directory}/{CLUSTER_ID_FILE}") or b"").decode()


def was_used(directory: str) -> bool:
    """Whether a node has used the directory: it has a metadata log, `meta.properties` or a partition.

    Partitions count because a directory that has lost its metadata must not be prepared as a new one."""
    names = os.listdir(directory) if os.path.isdir(directory) else []
    return (
        "metadata" in names or "meta.properties" in names or bool(names and find_partitions(OsFilesystem(), directory))
    )
