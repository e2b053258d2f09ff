"""Notes which entries of a set-up file were applied, so that a start applies only new and changed ones.

`setup/entries.py` defines them, and the cluster stores their digests (`metadata/applied_setups.py`).

A data directory from below metadata.version 36 has its entries in a file. The node moves them into the cluster:

    <data>/applied-setup      JSON after a length and a checksum: a salt, and the key and value of each entry

Both may lack the entries although the cluster has had the file, because an earlier release noted none. The node then
cannot tell an operator's change from a change of the file. So it only creates missing topics, schemas and seed data.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping, Set
from dataclasses import replace

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.users import ITERATIONS_DEFAULT
from millstream.broker.config import BrokerConfig
from millstream.broker.config.node_settings import SETUP_FILE
from millstream.broker.metadata import MetadataImage, PublishedSettings, settings_by_node
from millstream.broker.metadata.applied_setups import key_digest
from millstream.broker.metadata.rebuilt import is_rebuilt
from millstream.broker.setup.description import Setting, Setup, Subject, Topic
from millstream.broker.setup.entries import Key, acl_key, digests_of, entries_of, quota_key, report_entries
from millstream.broker.setup.plan import HeldEntry
from millstream.broker.text.state_topics import STATE_OF
from millstream.protocol import KafkaError
from millstream.protocol.messages.internal import SetupEntry
from millstream.wal import Filesystem, StorageError, read_checked

logger = logging.getLogger(__name__)

FILE_NAME = "applied-setup"


class _Stored(msgspec.Struct, frozen=True):
    cluster_id: str
    salt: bytes
    entries: list[tuple[Key, str]]


class AppliedSetup:
    """Compares a node's set-up file with what was applied. The constructor and `store` block.

    `former` is the metadata that the data directory had before this start, and `image` the present one."""

    def __init__(
        self,
        setup: Setup,
        client: Client,
        filesystem: Filesystem,
        config: BrokerConfig,
        *,
        former: MetadataImage,
        image: MetadataImage,
    ) -> None:
        self._setup, self._filesystem, self._node_id, self._image = setup, filesystem, config.node_id, image
        self._path = f"{config.data_directory}/{FILE_NAME}"
        cluster = image.applied_setups
        self._has_salt = bool(cluster.salt)
        self._digests = digests_of(setup, cluster.salt) if cluster.salt else {}
        known = {key for key, digest in self._digests.items() if cluster.has(self._node_id, key_digest(key), digest)}
        self._wanted = set(self._digests)
        if self._node_id not in cluster.of_nodes:
            own = self._read(former)
            own_salt = b"" if own is None else own.salt
            own_values = dict(entries_of(setup, own_salt, ITERATIONS_DEFAULT))
            self._wanted = set(own_values)
            if own is not None:
                known |= {key for key, value in own.entries if own_values.get(key) == value}
            elif not cluster.of_nodes and _may_have_had_file(config, former, image):
                known |= {key for key in self._wanted if not _only_creates(key, image)}
        self._changed = self._wanted - known
        if self._node_id not in cluster.of_nodes:
            self._store(client, known)  # so that the next start completes an interrupted one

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
            if (values := {key: it for key, it in quota.values.items() if quota_key(entity, key) in changed})
        }
        users = {name: user for name, user in setup.users.items() if ("user", name) in changed}
        acls = {acl: place for acl, place in setup.acls.items() if acl_key(acl) in changed}
        # A new mirror can take the place of one that has left the file, so the others are listed even without a change.
        has_new_mirror = any(("mirror", name) in named and name not in image.mirrors for name in setup.mirrors)
        mirrors = {
            name: replace(mirror, settings=self._changed_settings("mirror", name, mirror.settings))
            if name in image.mirrors
            else mirror
            for name, mirror in setup.mirrors.items()
            if ("mirror", name) in named or (has_new_mirror and name in image.mirrors)
        }
        return Setup(topics, groups, self._schema_changes(topics), users, acls, quotas, mirrors)

    def store(self, client: Client, *, without_records: Collection[str], held_back: Collection[HeldEntry] = ()) -> None:
        """Note that the changes are applied, except for the seed data of these topics and the entries `held_back`."""
        left_out = {("topic", name, "records") for name in without_records} | {entry.key for entry in held_back}
        self._store(client, self._wanted - left_out)

    def _store(self, client: Client, keys: Set[Key]) -> None:
        try:
            self._store_in_cluster(client, keys)
        except (ClientError, KafkaError, StorageError) as error:
            # A node with a full disk must start, so that an operator can delete records.
            logger.warning("the next start applies the changes of the set-up file again: %s", error)

    def _store_in_cluster(self, client: Client, keys: Set[Key]) -> None:
        stored = self._image.applied_setups.of_nodes.get(self._node_id)
        if not self._has_salt:
            if not (salt := report_entries(client, [])):
                raise ClientError("the active controller has not raised metadata.version to 36 yet")
            self._digests, self._has_salt = digests_of(self._setup, salt), True
        digests = {key: digest for key, digest in self._digests.items() if key in keys}
        if stored != {key_digest(key): digest for key, digest in digests.items()}:
            entries = [
                SetupEntry(key=list(key), digest=it, is_applied=key in self._changed) for key, it in digests.items()
            ]
            report_entries(client, entries, self._node_id)
        if self._filesystem.exists(self._path):
            self._filesystem.remove(self._path)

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
        """All versions of the changed subjects, of those that encode the seed data of `topics`, and of all that these
        refer to."""
        schemas = self._setup.schemas
        needed = {schemas[key[1]].name for key in self._changed if key[0] == "schema" and key[1] in schemas}
        needed |= {f"{name}-{side}" for name, topic in topics.items() if topic.records for side in ("key", "value")}
        added = needed
        while added:  # a needed subject brings all its versions, and each can refer to further subjects
            referred = (key for each in schemas.values() if each.name in added for key in each.references.values())
            added = {schemas[key].name for key in referred if key in schemas} - needed
            needed |= added
        return {
            name: each if ("schema", name, "compatibility") in self._changed else replace(each, compatibility=None)
            for name, each in schemas.items()
            if each.name in needed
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
        has_results = stored.cluster_id == self._image.cluster_id or (former.topics_by_name and not is_rebuilt(former))
        return stored if has_results else None


def _may_have_had_file(config: BrokerConfig, former: MetadataImage, image: MetadataImage) -> bool:
    """Whether a node has applied this file before. Nodes create the file's users and ACLs before any topic."""
    if all(name in STATE_OF for name in image.topics_by_name):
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
