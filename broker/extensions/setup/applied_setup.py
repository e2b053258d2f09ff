"""What a node has applied of its set-up file, so that a start applies only the entries that have changed since.

    <data>/applied-setup      JSON after a length and a checksum: a salt, and the key and value of each entry

| key | value |
|---|---|
| topic, NAME | empty |
| topic, NAME, partitions or replicas | the number |
| topic, NAME, records | a digest of the seed data |
| topic or group, NAME, setting, KEY | the value |
| schema, SUBJECT | a digest of the schema and of those that it refers to |
| schema, SUBJECT, compatibility | the level |
| mirror, NAME, setting, KEY | the value, or its hash if it is a secret |
| user, NAME | the mechanisms, and the password, hashed as for SCRAM |
| acl, its fields | empty |
| quota, KEY, the entity | the value |

A node may lack this record although its cluster has had the file: its disk is new, or its release wrote none. It cannot
tell an operator's change from a change of the file then. So it only creates missing topics, schemas and seed data.
"""

from __future__ import annotations

import hashlib
import logging
import secrets
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import TypeAlias

import msgspec

from millstream.broker.client.quotas import Entity
from millstream.broker.client.users import ITERATIONS_DEFAULT
from millstream.broker.config import BrokerConfig
from millstream.broker.config.node_settings import SETUP_FILE
from millstream.broker.extensions.mirrors.settings import is_secret
from millstream.broker.extensions.setup.description import RecordsFile, Setting, Setup, SetupError, Subject, Topic
from millstream.broker.metadata import (
    SCHEMAS,
    MetadataImage,
    PublishedSettings,
    is_internal,
    settings_by_node,
)
from millstream.broker.metadata.rebuilt import is_rebuilt
from millstream.broker.security import Acl
from millstream.wal import Filesystem, StorageError, read_checked, write_checked

logger = logging.getLogger(__name__)

FILE_NAME = "applied-setup"

Key: TypeAlias = tuple[str, ...]


class _Stored(msgspec.Struct, frozen=True):
    cluster_id: str
    salt: bytes
    entries: list[tuple[Key, str]]


class AppliedSetup:
    """Compares a set-up file with what this node has applied. The constructor and `store` wait for the disk.

    `former` is the metadata that the data directory had before this start, and `image` the present one."""

    def __init__(
        self, setup: Setup, filesystem: Filesystem, config: BrokerConfig, *, former: MetadataImage, image: MetadataImage
    ) -> None:
        self._setup, self._filesystem, self._config, self._cluster_id = setup, filesystem, config, image.cluster_id
        self._path = f"{config.data_directory}/{FILE_NAME}"
        stored = self._read(former)
        self._salt = secrets.token_bytes(16) if stored is None else stored.salt
        self._wanted = dict(_entries(setup, self._salt))
        if stored is not None:
            self._applied = dict(stored.entries)
        else:
            is_known = _may_have_had_file(config, former, image)
            self._applied = {key: it for key, it in self._wanted.items() if is_known and not _only_creates(key, image)}
            self._write(self._applied)  # so that the next start completes an interrupted one
        self._changed = {key for key, value in self._wanted.items() if self._applied.get(key) != value}

    def changes(self, image: MetadataImage) -> Setup:
        """The part of the set-up that has changed. A missing topic or mirror with a change is in it as a whole."""
        setup, changed = self._setup, self._changed
        named = {key[:2] for key in changed}
        topics = {
            name: self._topic_changes(topic) if name in image.topics_by_name else topic
            for name, topic in setup.topics.items()
            if ("topic", name) in named
        }
        groups = {
            name: replace(group, settings=self._changed_settings("group", name, group.settings))
            for name, group in setup.groups.items()
            if ("group", name) in named
        }
        quotas = {
            entity: replace(quota, values=values)
            for entity, quota in setup.quotas.items()
            if (values := {key: it for key, it in quota.values.items() if _quota_key(entity, key) in changed})
        }
        users = {name: user for name, user in setup.users.items() if ("user", name) in changed}
        acls = {acl: place for acl, place in setup.acls.items() if _acl_key(acl) in changed}
        mirrors = {
            name: replace(mirror, settings=self._changed_settings("mirror", name, mirror.settings))
            if name in image.mirrors
            else mirror
            for name, mirror in setup.mirrors.items()
            if ("mirror", name) in named
        }
        return Setup(topics, groups, self._schema_changes(topics), users, acls, quotas, mirrors)

    def store(self, *, without_records: Collection[str]) -> None:
        """Note that the changes are applied, except for the seed data of these topics."""
        left = {("topic", name, "records") for name in without_records}
        if (entries := {key: value for key, value in self._wanted.items() if key not in left}) != self._applied:
            self._write(entries)

    def _topic_changes(self, topic: Topic) -> Topic:
        name = topic.name
        return replace(
            topic,
            partitions=topic.partitions if ("topic", name, "partitions") in self._changed else None,
            replicas=topic.replicas if ("topic", name, "replicas") in self._changed else None,
            records=topic.records if ("topic", name, "records") in self._changed else None,
            settings=self._changed_settings("topic", name, topic.settings),
        )

    def _changed_settings(self, kind: str, name: str, settings: Mapping[str, Setting]) -> dict[str, Setting]:
        return {key: each for key, each in settings.items() if (kind, name, "setting", key) in self._changed}

    def _schema_changes(self, topics: Mapping[str, Topic]) -> dict[str, Subject]:
        """The changed subjects, those that encode the seed data of `topics`, and all that these refer to."""
        needed = {key[1] for key in self._changed if key[0] == "schema"}
        needed |= {f"{name}-{side}" for name, topic in topics.items() if topic.records for side in ("key", "value")}
        for subject in reversed(list(self._setup.schemas.values())):
            if subject.name in needed:
                needed.update(subject.references.values())
        return {
            name: each if ("schema", name, "compatibility") in self._changed else replace(each, compatibility=None)
            for name, each in self._setup.schemas.items()
            if name in needed
        }

    def _read(self, former: MetadataImage) -> _Stored | None:
        try:
            if (data := read_checked(self._filesystem, self._path)) is None:
                return None
            stored = msgspec.json.decode(data, type=_Stored)
        except (StorageError, msgspec.DecodeError) as error:
            logger.warning("cannot read what was applied of the set-up file: %s", error)
            return None
        # A restored cluster can have another id, but it has the results of the set-up. A recovered one lacks them.
        has_results = stored.cluster_id == self._cluster_id or (former.topics_by_name and not is_rebuilt(former))
        return stored if has_results else None

    def _write(self, entries: Mapping[Key, str]) -> None:
        stored = _Stored(self._cluster_id, self._salt, list(entries.items()))
        try:
            write_checked(self._filesystem, self._path, msgspec.json.encode(stored))
        except StorageError as error:  # a node with a full disk must start, so that an operator can delete records
            logger.warning("the next start applies the changes of the set-up file again: %s", error)


def _entries(setup: Setup, salt: bytes) -> Iterator[tuple[Key, str]]:
    for name, topic in setup.topics.items():
        yield ("topic", name), ""
        for key, count in (("partitions", topic.partitions), ("replicas", topic.replicas)):
            if count is not None:
                yield ("topic", name, key), str(count.number)
        if topic.records is not None:
            yield ("topic", name, "records"), _digest_of_records(topic.records)
        yield from ((("topic", name, "setting", key), each.value) for key, each in topic.settings.items())
    for name, group in setup.groups.items():
        yield from ((("group", name, "setting", key), each.value) for key, each in group.settings.items())
    digests: dict[str, str] = {}
    for name, subject in setup.schemas.items():
        references = sorted((path, each, digests.get(each, "")) for path, each in subject.references.items())
        digests[name] = hashlib.sha256(msgspec.json.encode([subject.type, subject.text, references])).hexdigest()
        yield ("schema", name), digests[name]
        if subject.compatibility is not None:
            yield ("schema", name, "compatibility"), subject.compatibility
    for name, user in setup.users.items():
        yield ("user", name), " ".join([*sorted(user.mechanisms), _hashed(user.password, salt + name.encode())])
    for name, mirror in setup.mirrors.items():
        for key, text in mirror.texts.items():
            yield ("mirror", name, "setting", key), _hashed(text, salt + name.encode()) if is_secret(key) else text
    yield from ((_acl_key(acl), "") for acl in setup.acls)
    for entity, quota in setup.quotas.items():
        yield from ((_quota_key(entity, key), str(value)) for key, value in quota.values.items())


def _hashed(secret: str, salt: bytes) -> str:
    return hashlib.pbkdf2_hmac("sha256", secret.encode(), salt, ITERATIONS_DEFAULT).hex()


def _digest_of_records(file: RecordsFile) -> str:
    try:
        with open(file.path, "rb") as content:
            return hashlib.file_digest(content, "sha256").hexdigest()
    except OSError as error:
        raise SetupError(file.place, f"cannot read {file.path}: {error.strerror}") from None


def _acl_key(acl: Acl) -> Key:
    kinds = (acl.effect, acl.operation, acl.resource, acl.pattern)
    return "acl", *(each.name for each in kinds), acl.name, acl.principal, acl.host


def _quota_key(entity: Entity, key: str) -> Key:
    return "quota", str(key), *sorted(kind if name is None else f"{kind}={name}" for kind, name in entity)


def _may_have_had_file(config: BrokerConfig, former: MetadataImage, image: MetadataImage) -> bool:
    """Whether a node has applied this file before. Nodes create the file's users and ACLs before any topic."""
    if all(is_internal(name) or name == SCHEMAS for name in image.topics_by_name):
        return False
    path = PublishedSettings.of(config).values.get(SETUP_FILE)
    return not former.cluster_id or path in _setup_files(former).values()


def _setup_files(image: MetadataImage) -> dict[int, str]:
    """The setting setup.file of the brokers that have it, by node id."""
    brokers = {node_id: each.values for node_id, each in settings_by_node(image).items() if each.is_broker}
    return {node_id: values[SETUP_FILE] for node_id, values in brokers.items() if values.get(SETUP_FILE)}


def _only_creates(key: Key, image: MetadataImage) -> bool:
    if key[0] == "topic":
        return key[1] not in image.topics_by_name or key[2:] == ("records",)
    return key[0] == "schema" and len(key) == 2
