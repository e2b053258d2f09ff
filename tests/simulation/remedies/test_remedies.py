"""The table of all health warnings. A text names a test that takes the same steps by itself."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest

from millstream.broker.health.findings import Kind
from simulation.machines.world import SimulationStuck
from simulation.remedies import data, disks, nodes

TESTS = Path(__file__).parents[2]
# A warning must stay for this long without its remedy.
LASTS_S = 2
DISKS = "simulation/storage/test_disk_remedies.py"
COPIES = "broker/node/test_new_copies.py"
STORES = "simulation/storage/test_tiered_recovery.py"
CERTIFICATES = "broker/health/test_surfaces.py::test_warnings_about_a_certificate_end_when_it_is_replaced"

REMEDIES = {
    Kind.NO_CONTROLLER: [nodes.majority_is_started],
    Kind.CONTROLLER_BEHIND: [
        nodes.node_is_started,
        nodes.node_with_both_roles_is_replaced,
        nodes.separate_controller_is_replaced,
    ],
    Kind.NO_SPARE_CONTROLLER: [nodes.node_is_started, nodes.controllers_are_added],
    Kind.NODE_UNAVAILABLE: [
        nodes.host_gets_its_power_back,
        nodes.broker_is_retired,
    ],
    Kind.NODE_SILENT: [nodes.port_of_a_broker_is_opened],
    Kind.NODE_STARTED_TWICE: [nodes.copy_of_a_node_is_stopped, nodes.original_of_a_copied_node_is_stopped],
    Kind.PARTITIONS_OFFLINE: [nodes.only_replica_is_started, nodes.outdated_replica_is_elected],
    Kind.PARTITIONS_UNDER_MIN_ISR: [nodes.missing_replica_is_started, nodes.minimum_is_lowered],
    Kind.RETENTION_BLOCKED: [
        "simulation/replication/test_below_the_minimum.py::test_writes_resume_after_each_remedy_of_the_warning"
    ],
    Kind.PARTITIONS_UNDER_REPLICATED: [nodes.node_is_started],
    Kind.INTERNAL_TOPICS_LACK_REPLICAS: [data.replicas_are_added],
    Kind.STORAGE_FAILED: [f"{DISKS}::test_storage_failed", disks.node_is_restarted_after_a_failed_sync],
    Kind.DISK_FULL: [f"{DISKS}::test_disk_full", disks.full_disk_is_enlarged],
    Kind.DISK_NEARLY_FULL: [f"{DISKS}::test_disk_nearly_full"],
    Kind.DISK_HANGS: [f"{DISKS}::test_disk_hangs"],
    Kind.FILES_REMOVED: [disks.segment_is_put_back, disks.directory_is_put_back],
    Kind.JOURNAL_NOT_TRIMMED: [
        f"{DISKS}::test_journal_not_trimmed",
        disks.checkpoints_can_be_written_again,
        disks.node_is_restarted_after_a_failed_checkpoint,
    ],
    Kind.COMPACTION_BEHIND: [
        "simulation/remedies/test_compaction.py::test_log_with_too_many_keys_is_behind_until_the_buffer_is_raised",
        "simulation/remedies/test_compaction.py::test_failed_compaction_is_reported_until_it_succeeds",
    ],
    Kind.DISK_SLOW: [disks.slow_disk_is_relieved],
    Kind.NODE_DEMOTED: [disks.hanging_disk_answers_again],
    Kind.REPLICAS_OFFLINE: [disks.directory_is_restored],
    Kind.REPLICAS_FAILED: [f"{DISKS}::test_replicas_failed", disks.replica_can_be_written_again],
    Kind.REPLICAS_DAMAGED: [disks.damaged_records_are_given_up, disks.damaged_file_is_restored],
    Kind.REPLICAS_STALLED: [nodes.follower_reaches_its_leader_again],
    Kind.COPY_WAITS: [f"{COPIES}::test_copy_waits_for_room_and_deletes_nothing"],
    Kind.LEFTOVER_FILES: [f"{COPIES}::test_former_directory_stays_in_health_when_the_copy_lacks_one_of_its_records"],
    Kind.ISOLATED: [nodes.ports_of_controllers_are_opened],
    Kind.CERTIFICATE_INVALID: [CERTIFICATES],
    Kind.CERTIFICATE_EXPIRES: [CERTIFICATES],
    Kind.CERTIFICATE_REFUSED: [CERTIFICATES],
    Kind.CLOCK_JUMPED: [nodes.jump_is_corrected],
    Kind.CLOCK_WRONG: [nodes.wrong_clock_is_corrected],
    Kind.SETTINGS_DIFFER: [nodes.files_get_one_value],
    Kind.SETTING_WITHOUT_EFFECT: [nodes.setting_is_given_to_the_controllers],
    Kind.TRANSACTION_HANGS: [data.transaction_without_a_marker_is_aborted, data.coordinator_is_started],
    Kind.BACKGROUND_TASK_FAILS: [
        "broker/health/test_task_findings.py::test_periodic_task_is_reported_until_it_works_again"
    ],
    Kind.OUTSIDE_SERVICE_FAILS: [
        "broker/health/test_outside_services.py::test_warning_ends_when_the_service_answers_again"
    ],
    Kind.STORE_VARIABLE_CONFLICTS: [
        "broker/extensions/tiering/test_cloud_variables.py::test_health_names_the_conflict_until_the_variable_is_removed"
    ],
    Kind.MIRROR_FAILED: [
        "cluster/test_mirror_cases.py::test_copy_fails_when_the_source_has_lost_records_until_it_is_recovered"
    ],
    Kind.MIRROR_BACKLOG: [
        "broker/extensions/mirrors/test_disk_use.py::test_health_names_a_large_backlog_until_it_shrinks"
    ],
    Kind.MIRROR_LOST_RECORDS: [
        "broker/extensions/mirrors/test_unsent_records.py::test_loss_is_counted_at_once_and_warns_until_it_is_accepted"
    ],
    Kind.MIRROR_NAME_USED_TWICE: [
        "broker/extensions/mirrors/test_merging.py::test_two_sites_with_one_name_are_noticed_and_lose_nothing"
    ],
    Kind.REMOTE_UPLOADS_FAIL: [data.store_accepts_uploads_again],
    Kind.REMOTE_READS_FAIL: [data.store_answers_reads_again],
    Kind.REMOTE_LISTINGS_FAIL: [f"{STORES}::test_health_names_a_refused_operation_until_the_work_resumes"],
    Kind.REMOTE_DELETIONS_FAIL: [f"{STORES}::test_health_names_a_refused_operation_until_the_work_resumes"],
    Kind.REPLICAS_UNKNOWN: [f"{STORES}::test_health_names_topics_that_are_newer_than_the_metadata"],
    Kind.GROUPS_NOT_REWOUND: [
        "broker/extensions/backup/test_first_start.py::test_restored_cluster_is_unhealthy_until_it_has_rewound_its_groups"
    ],
    Kind.SETUP_HELD_BACK: [
        "broker/extensions/setup/test_held_back.py::test_health_fails_after_every_start_until_its_command_has_run"
    ],
    Kind.RETENTION_TURNED_OFF: [
        "broker/extensions/backup/test_first_start.py::test_health_names_each_topic_until_it_has_its_retention_again"
    ],
    Kind.REMOTE_OBJECTS_MISSING: [f"{STORES}::test_health_reports_a_lost_object_until_its_records_are_deleted"],
    Kind.REMOTE_OBJECTS_UNKNOWN: [
        "simulation/storage/test_tiered_storage.py::test_unknown_objects_are_reported_and_stay_and_hold_up_no_deletion"
    ],
    Kind.REMOTE_OBJECTS_INHERITED: [f"{STORES}::test_copy_deletes_inherited_objects_only_after_the_hand_over"],
    Kind.REMOTE_RECORDS_UNCLAIMED: [
        "broker/extensions/backup/test_histories.py::test_health_fails_while_two_clusters_have_uploaded_the_same_offsets"
    ],
    Kind.SHARE_GROUPS_PAUSED: [data.share_group_is_resumed],
    Kind.SHARE_LOCKS_EXPIRED: [
        "broker/extensions/console/test_queue_page.py::test_expired_locks_are_shown_until_the_group_gets_a_limit"
    ],
}
ROWS = [(kind, row) for kind, rows in REMEDIES.items() for row in rows]


def test_every_warning_has_a_row():
    assert {kind for kind, _ in ROWS} == set(Kind)


def test_named_tests_exist_and_name_their_warning():
    for kind, row in ROWS:
        if isinstance(row, str):
            path, name = row.split("::")
            source = (TESTS / path).read_text()
            assert f"def {name}(" in source and kind in source.lower(), row


@pytest.mark.exhaustive
@pytest.mark.parametrize(("kind", "row"), [(kind.value, row) for kind, row in ROWS if callable(row)])
def test_warning_ends_and_writes_resume_after_its_remedy(site, kind, row):
    steps = row(site)
    also_true = next(steps)
    with suppress(SimulationStuck):
        site.until(lambda: any(each.kind == kind for each in site.findings()))
    site.world.run_for(LASTS_S)
    found = site.findings()
    assert {each.kind for each in found} - (also_true - {kind}) == {kind}, [each.text for each in found]

    with pytest.raises(StopIteration):
        steps.send(next(each for each in found if each.kind == kind))

    with suppress(SimulationStuck):
        site.until(lambda: not site.findings())
    assert [each.text for each in site.findings()] == []
    site.until(site.accepts_writes)


@pytest.mark.exhaustive
def test_transaction_that_uses_up_the_longest_timeout_does_not_hang(site):
    data.open_transaction(site)

    for _ in range(data.TIMEOUT_S + 10):
        assert not site.findings()
        site.world.run_for(1)

    assert data.is_stable(site)
