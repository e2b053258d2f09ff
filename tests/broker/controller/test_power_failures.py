"""Elections after the last in-sync replica has lost its page cache."""

from __future__ import annotations

from itertools import permutations

import pytest
from support.processes.images import TOPIC_ID, after, change_of, cluster_of

from millstream.broker.controller.broker_registry import (
    Heartbeat,
    Registration,
    decide_fence,
    decide_heartbeat,
    decide_registration,
)
from millstream.broker.controller.lost_replicas import decide_after_power_failure
from millstream.broker.metadata import NO_LEADER, PartitionChangeRecord, ReplicaReport, ReplicaState
from millstream.broker.platform.stored_marks import FILES_LOST

KEY = (TOPIC_ID, 0)
DIRECTORY = b"d" * 16
WHOLE, SHORT = ReplicaState.WHOLE, ReplicaState.LOST_RECORDS


def stopped(isr=(1, 2, 3), replicas=(1, 2, 3), **change):
    image = cluster_of(3, partitions=[(replicas, isr, NO_LEADER)], fenced=(1, 2, 3), directory_id=DIRECTORY)
    return after(image, [PartitionChangeRecord(*KEY, **change)])


def start(image, *node_ids, has_lost_power=True, directory_id=DIRECTORY):
    state = {"metadata_offset": 0, "power_failed_at": image.metadata_offset} if has_lost_power else {}
    for node_id in node_ids:
        registration = Registration(node_id, image.metadata_offset.to_bytes(16), {}, directory_id=directory_id, **state)
        records, epoch = decide_registration(image, registration, has_valid_session=False)
        image = after(image, records)
        heartbeat = Heartbeat(node_id, epoch, image.metadata_offset)
        image = after(image, decide_heartbeat(image, heartbeat, may_be_unclean=lambda topic: False).records)
    return image


def elect(image, *logs, overdue=()):
    """`logs` are the states and end offsets on the brokers 1, 2 and so on. Returns the partition afterwards."""
    epoch = image.partition("orders", 0).leader_epoch
    reports = {node_id: {KEY: ReplicaReport(state, epoch, 0, end)} for node_id, (state, end) in enumerate(logs, 1)}
    return change_of(image, decide_after_power_failure(image, 1, reports, overdue=overdue))


@pytest.mark.parametrize("state", [WHOLE, SHORT])
def test_longest_log_leads_in_any_order_of_starts_when_all_have_reported(state):
    for order in permutations((1, 2, 3)):
        image = start(stopped(), *order)
        assert elect(image, (state, 5), (state, 9)).leader == NO_LEADER
        assert elect(image, (state, 5), (state, 9), (state, 0)).leader == 2


def test_only_replica_leads_at_once():
    assert elect(start(stopped((1,), (1,)), 1)).leader == 1


@pytest.mark.parametrize("image", [stopped(), stopped((2,), eligible_replicas=[1])], ids=["in sync", "eligible"])
def test_replica_that_kept_its_page_cache_leads_and_is_not_replaced(image):
    first = start(start(image, 1, has_lost_power=False), 2, 3)
    last = start(start(image, 2, 3), 1, has_lost_power=False)
    assert [elect(each, (WHOLE, 5), (WHOLE, 9), (WHOLE, 9)).leader for each in (first, last)] == [1, 1]


@pytest.mark.parametrize("state", [ReplicaState.OFFLINE, ReplicaState.NO_DIRECTORY, ReplicaState.NEVER_WRITTEN])
def test_partition_waits_when_missing_files_may_have_its_records(state):
    image = start(stopped(), 1, 2, 3)
    assert elect(image, (state, 0), (SHORT, 9), (SHORT, 5), overdue={KEY}).leader == NO_LEADER
    assert elect(image, (WHOLE, 5), (WHOLE, 9), (state, 0), overdue={KEY}).leader == NO_LEADER


def test_power_failure_does_not_end_the_wait_for_files():
    image = start(stopped((3,), last_directory=FILES_LOST), 1, 2, 3)
    assert elect(image, (WHOLE, 5), (WHOLE, 5), (SHORT, 9), overdue={KEY}).leader == NO_LEADER


def test_logs_are_compared_when_the_last_disk_was_mounted_late():
    image = start(start(stopped(), 1, 2), 3, has_lost_power=False, directory_id=b"e" * 16)
    assert elect(start(image, 3), (WHOLE, 5), (WHOLE, 9), (WHOLE, 5)).leader == 2


def test_partition_without_records_needs_no_directories():
    missing = (ReplicaState.NEVER_WRITTEN, 0)
    assert elect(start(stopped(), 1, 2, 3), (WHOLE, 0), missing, missing).leader == 1


def test_replica_that_was_down_before_is_awaited_only_briefly_unless_a_loss_is_known():
    image = start(stopped((1, 2)), 1, 2)
    assert elect(image, (WHOLE, 9), (WHOLE, 5)).leader == NO_LEADER
    assert elect(image, (SHORT, 9), (WHOLE, 5), overdue={KEY}).leader == NO_LEADER
    elected = elect(image, (WHOLE, 9), (WHOLE, 5), overdue={KEY})
    assert (elected.leader, elected.unclean_leader_epoch) == (1, 0)


def test_empty_partition_does_without_an_absent_replica_only_if_the_last_member_has_its_directory():
    image, missing = start(stopped((1, 2)), 1, 2), (ReplicaState.NEVER_WRITTEN, 0)
    assert elect(image, missing, (WHOLE, 0), overdue={KEY}).leader == 1
    assert elect(image, (WHOLE, 0), missing, overdue={KEY}).leader == NO_LEADER


def test_replica_is_awaited_when_it_is_eligible_or_has_stopped_again():
    returned = start(stopped(), 3, 1, 2)
    for image in (after(returned, decide_fence(returned, 3)), start(stopped((2,), eligible_replicas=[3]), 1, 2)):
        assert elect(image, (WHOLE, 9), (WHOLE, 5), overdue={KEY}).leader == NO_LEADER
