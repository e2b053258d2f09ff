"""A start refuses files of a newer format, but not those in which a flipped bit has raised the version."""

from __future__ import annotations

import pytest
from support.log.batches import batch
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk

from millstream.broker.log import ALL_TABLES, METADATA_FILE, LogManager
from millstream.broker.metadata_log import WrongDirectory
from millstream.broker.node.newer_formats import refuse_newer_files
from millstream.broker.partition import HIGH_WATERMARKS, HighWatermarkCheckpoint
from millstream.checksum import crc32c

PARTITION = f"{TOPIC}-0"
CHECKPOINTS = [
    ALL_TABLES,
    HIGH_WATERMARKS,
    "recovery-point-offset-checkpoint",
    "log-start-offset-checkpoint",
    "empty-producer-state-checkpoint",
    "closed-size-checkpoint",
    "creation-id-checkpoint",
]


def stopped():
    node = LogOnDisk()
    for _ in range(5):
        node.append(batch(b"value"))
    node.log.advance_log_start(2)
    node.logs.close()
    node.entries.clear()
    high_watermarks = HighWatermarkCheckpoint(node.disk, DIRECTORY)
    high_watermarks.write({(TOPIC_ID, 0): 5})
    return node


def content(node, name):
    return node.disk.content(f"{DIRECTORY}/{name}")


def check(node):
    refuse_newer_files(node.disk, DIRECTORY, node.disk.list(DIRECTORY), [PARTITION])


@pytest.mark.parametrize("bit", [1, 8])
@pytest.mark.parametrize("name", CHECKPOINTS)
def test_log_is_served_when_a_bit_has_raised_the_version_of_a_checkpoint_file(name, bit):
    node = stopped()
    content(node, name)[0] ^= bit

    check(node)
    node.start()

    assert (node.log.log_start_offset, node.log.log_end_offset) == (2, 5)


def test_only_its_partition_is_offline_when_a_bit_has_raised_the_version_of_partition_metadata():
    node = stopped()
    content(node, f"{PARTITION}/{METADATA_FILE}")[len("version: ")] ^= 1

    check(node)
    logs = LogManager(node.disk, DIRECTORY)
    logs.load_all()

    assert "its first line must be `version: 0`" in logs.offline[TOPIC, 0]


@pytest.mark.parametrize("name", [ALL_TABLES, HIGH_WATERMARKS])
def test_newer_checkpoint_file_with_a_valid_checksum_is_refused(name):
    node = stopped()
    newer = b"1" + content(node, name)[1:].rpartition(b"crc32c: ")[0]
    content(node, name)[:] = newer + b"crc32c: %08x\n" % crc32c(newer)

    with pytest.raises(WrongDirectory, match=f"{name} has format 1"):
        check(node)


def test_newer_partition_metadata_with_valid_checksums_is_refused():
    node = stopped()
    file = content(node, f"{PARTITION}/{METADATA_FILE}")
    old, new = b"version: 0", b"version: 1"
    file[:] = file.replace(old, new).replace(b"%08x" % crc32c(old), b"%08x" % crc32c(new))

    with pytest.raises(WrongDirectory, match="has format 1"):
        check(node)


def test_higher_version_is_refused_when_no_checksum_shows_that_it_is_damaged():
    node = stopped()
    node.disk.remove(f"{DIRECTORY}/logs-checkpoint")
    content(node, "log-start-offset-checkpoint")[0] ^= 1

    with pytest.raises(WrongDirectory, match="has format 1"):
        check(node)
