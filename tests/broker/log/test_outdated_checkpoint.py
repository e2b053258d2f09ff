"""An old copy of a checkpoint file is intact. The partition's directory shows which of two files is newer."""

from __future__ import annotations

import pytest
from support.log.batches import batch
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk

from millstream.broker.log import ALL_TABLES, LogConfig

after_stop_and_crash = pytest.mark.parametrize("is_clean", [True, False])


def fill(node, count):
    for _ in range(count):
        node.append(batch(bytes(300)))


def checkpointed(node, name):
    node.logs.checkpoint(0)
    return bytes(node.disk.content(f"{DIRECTORY}/{name}"))


def offsets_after_start_with(node, name, content, is_clean):
    node.logs.checkpoint(0)
    node.entries.clear()
    if is_clean:
        node.logs.close()
    node.disk.content(f"{DIRECTORY}/{name}")[:] = content
    node.kill()
    node.kill()
    node.restart()
    return node.log.log_start_offset, node.log.log_end_offset


@after_stop_and_crash
@pytest.mark.parametrize("name", [ALL_TABLES, "log-start-offset-checkpoint", "creation-id-checkpoint"])
def test_log_start_offset_of_a_deleted_topic_does_not_apply_to_its_successor(name, is_clean):
    node = LogOnDisk(LogConfig(segment_bytes=1000))
    node.logs.delete(node.log)
    node.log = node.logs.get_or_create(TOPIC, b"another topic id", 0)
    fill(node, 8)
    node.log.advance_log_start(6)
    old = checkpointed(node, name)
    node.logs.delete(node.log)
    node.log = node.logs.get_or_create(TOPIC, TOPIC_ID, 0)
    fill(node, 12)

    assert offsets_after_start_with(node, name, old, is_clean) == (0, 12)


@after_stop_and_crash
@pytest.mark.parametrize("name", [ALL_TABLES, "log-start-offset-checkpoint"])
def test_log_is_served_when_segments_were_deleted_after_the_copy(name, is_clean):
    node = LogOnDisk(LogConfig(segment_bytes=1000))
    fill(node, 8)
    old = checkpointed(node, name)
    fill(node, 4)
    node.log.delete_oldest_segments(2)
    node.log.advance_log_start(5)

    assert offsets_after_start_with(node, name, old, is_clean) == (5, 12)


@after_stop_and_crash
def test_higher_log_start_offset_without_a_checksum_is_ignored_while_the_first_segment_exists(is_clean):
    node = LogOnDisk(LogConfig(segment_bytes=1000))
    fill(node, 12)
    node.log.delete_oldest_segments(1)

    assert offsets_after_start_with(node, "log-start-offset-checkpoint", b"0\n1\norders 0 6\n", is_clean) == (2, 12)


@after_stop_and_crash
@pytest.mark.parametrize("name", [ALL_TABLES, "log-start-offset-checkpoint"])
@pytest.mark.parametrize("start_offset", [5, 8], ids=["some", "all"])
def test_records_that_were_deleted_inside_of_a_segment_do_not_return(start_offset, name, is_clean):
    node = LogOnDisk()
    fill(node, 8)
    node.log.advance_log_start(2)
    old = checkpointed(node, name)
    node.log.advance_log_start(start_offset)

    assert offsets_after_start_with(node, name, old, is_clean) == (start_offset, 8)


@after_stop_and_crash
def test_higher_log_start_offset_without_a_checksum_is_ignored_when_the_leader_epochs_start_earlier(is_clean):
    node = LogOnDisk()
    fill(node, 12)
    node.log.advance_log_start(2)

    assert offsets_after_start_with(node, "log-start-offset-checkpoint", b"0\n1\norders 0 6\n", is_clean) == (2, 12)
