"""Which cluster owns the objects of tiered storage.

The name of an object has the number of the cluster that uploaded it. A copy of a cluster gets a new number, so the
objects in its metadata become inherited: it reads them, and deletes them only after a hand-over.

A copy has the same bytes as its original, so only its surroundings tell them apart. The metadata has the `Place` of
each controller for that. All of this is in config records under a resource name of its own:

| key | value |
|---|---|
| `owner` | the number of a copy. An original has none, and derives it from its cluster id |
| a node id | the `Place` of that controller, as JSON |
| `recovered.TOPIC_ID` | the store may have first segments of this topic that are not listed |
| `end.TOPIC_ID.PARTITION` | the end offset that `millstream recover` found. The store may have later records |
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from zlib import crc32

import msgspec

from millstream.broker.config.tiering_settings import DELETE_INHERITED
from millstream.broker.metadata.image import NO_CONFIGS, MetadataImage
from millstream.broker.metadata.records import RESOURCE_BROKER, ConfigRecord
from millstream.broker.metadata.remote_logs import EMPTY_REMOTE_LOG, OWNER_MAX, RemoteSegment
from millstream.broker.platform.stored_marks import (
    END_KEY_PREFIX,
    NO_OWNER,
    OBJECTS_RESOURCE,
    OWNER_KEY,
    RECOVERED_KEY_PREFIX,
)

OBJECT_OWNER = (RESOURCE_BROKER, OBJECTS_RESOURCE)
# A cluster that notices a clone draws its new number from a block of this size, which their shared number selects.
_BLOCK = 30_000  # the square root of OWNER_MAX
_CONTAINER_ID = re.compile("[0-9a-f]{12}")
_LOCALHOST = re.compile(r"(?<![\w.-])localhost(?=:)")


class Place(msgspec.Struct, frozen=True):
    """Where a controller runs. `inode` is that of its metadata directory, and `location` its host name and path."""

    directory_id: str
    inode: str
    location: str
    address: str

    def is_copy_of(self, former: Place) -> bool:
        """Copied files have other inodes. A snapshot keeps them, but runs at other addresses, or on another host.

        A node that only gains or loses listeners in the same location has not moved."""
        now, before = (set(_LOCALHOST.sub("127.0.0.1", each.address).split(",")) for each in (self, former))
        is_elsewhere = now != before and not (self.location == former.location and (now < before or before < now))
        is_other = self.inode != former.inode or is_elsewhere or self.host != former.host
        return self.directory_id == former.directory_id and is_other

    @property
    def host(self) -> str:
        """Empty in a container without a name of its own, because each new one has another."""
        name = self.location.lstrip("'").partition(":")[0]
        return "" if _CONTAINER_ID.fullmatch(name) else name


def owner_of(image: MetadataImage) -> int:
    """The number that this cluster gives to new objects."""
    return int(_stored(image).get(OWNER_KEY) or crc32(image.cluster_id.encode()) % OWNER_MAX + 1)


def is_own(image: MetadataImage, owner: int) -> bool:
    """Whether this cluster uploaded the listed objects with this number. Those without one belong to the original."""
    return OWNER_KEY not in _stored(image) if owner == NO_OWNER else owner == owner_of(image)


def is_from_clone(image: MetadataImage, partition: tuple[bytes, int], found: RemoteSegment) -> bool:
    """Whether another cluster uploaded this segment, and has this cluster's number or gave it up for a clone."""
    is_related = is_own(image, found.owner) or (found.owner - 1) // _BLOCK == owner_of(image) % _BLOCK
    return is_related and image.remote_logs.get(partition, EMPTY_REMOTE_LOG).is_continued_by(found)


def has_used_tiering(image: MetadataImage) -> bool:
    return bool(image.remote_logs or _stored(image))


def new_owner_records(image: MetadataImage, random_bytes: bytes, *, has_clone: bool = False) -> list[ConfigRecord]:
    """The records that make a cluster a copy. A hand-over to its original does not count for it."""
    base, count = (owner_of(image) % _BLOCK * _BLOCK, _BLOCK) if has_clone else (0, OWNER_MAX)
    return [
        ConfigRecord(*OBJECT_OWNER, OWNER_KEY, str(base + crc32(random_bytes) % count + 1)),
        *[
            ConfigRecord(*OBJECT_OWNER, key, None)
            for key in _stored(image)
            if key.isdecimal() or key.startswith(END_KEY_PREFIX)
        ],
        *map(recovered_record, _topics_awaiting_uploads(image)),
        *[
            ConfigRecord(*resource, DELETE_INHERITED, None)
            for resource, configs in image.configs.items()
            if DELETE_INHERITED in configs
        ],
    ]


def place_of(image: MetadataImage, node_id: int) -> Place | None:
    text = _stored(image).get(str(node_id))
    return None if text is None else msgspec.json.decode(text, type=Place)


def place_record(node_id: int, place: Place) -> ConfigRecord:
    return ConfigRecord(*OBJECT_OWNER, str(node_id), msgspec.json.encode(place).decode())


def is_recovered(image: MetadataImage, topic_id: bytes) -> bool:
    return recovered_record(topic_id).key in _stored(image)


def recovered_record(topic_id: bytes) -> ConfigRecord:
    return ConfigRecord(*OBJECT_OWNER, f"{RECOVERED_KEY_PREFIX}{topic_id.hex()}", "true")


def recovered_end_offset(image: MetadataImage, topic_id: bytes, partition: int) -> int | None:
    """None unless `millstream recover` has created the topic. 0 for a partition that it did not find."""
    first, own = (_stored(image).get(recovered_end_record(topic_id, each, 0).key) for each in (0, partition))
    return int(own or 0) if first and is_recovered(image, topic_id) else None


def recovered_end_record(topic_id: bytes, partition: int, end_offset: int) -> ConfigRecord:
    return ConfigRecord(*OBJECT_OWNER, f"{END_KEY_PREFIX}{topic_id.hex()}.{partition}", str(end_offset))


def _topics_awaiting_uploads(image: MetadataImage) -> Iterator[bytes]:
    """The ids of tiered topics with a partition that has no remote segment. The metadata may be older than the logs."""
    for name, topic in image.topics_by_name.items():
        if image.topic_configs(name).get("remote.storage.enable", "").lower() == "true":
            keys = ((topic.topic_id, each.partition) for each in topic.partitions)
            if not all(image.remote_logs.get(key, EMPTY_REMOTE_LOG).segments for key in keys):
                yield topic.topic_id


def _stored(image: MetadataImage) -> Mapping[str, str]:
    return image.configs.get(OBJECT_OWNER, NO_CONFIGS)
