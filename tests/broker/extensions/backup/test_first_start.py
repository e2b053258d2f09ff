"""The first start after a restore or a recovery deletes nothing, and leaves no group beyond the end of a partition."""

import shutil

import pytest
from support.processes.health import warning_kinds
from support.thread_node import NOW_MS, ThreadNode, controller_and_brokers
from support.waiting import wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.reassignments import elect_leaders
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.client.topics import create_topic
from millstream.broker.extensions.backup import create_backup, recover_partitions, restore_backup
from millstream.broker.log import REWIND_GROUPS
from millstream.broker.metadata import RESOURCE_GROUP, RESOURCE_TOPIC, ConfigRecord
from millstream.broker.metadata_log import append_as_only_voter
from millstream.protocol.messages import committed_offsets as messages
from millstream.wal import OsFilesystem

ORDERS = ("orders", 0)
DAY_MS = 86_400_000
OFTEN = {"log.retention.check.interval.ms": "10", "offsets.retention.check.interval.ms": "10"}
SUSPENDED = {"log.retention.check.interval.ms": str(DAY_MS)}
SMALL_SEGMENTS = {"internal.segment.bytes": "100"}
TOPICS = {
    "aged": {},
    "short": {"retention.ms": "86400000"},
    "large": {"retention.bytes": "100", **SMALL_SEGMENTS},
    "young": {"retention.ms": "86400000", "retention.bytes": "1000"},
    "table": {"cleanup.policy": "compact"},
}


def commit_long_ago(node, group):
    """Version 1 lets the client choose the time of a commit."""
    partition = messages.OffsetCommitRequestPartition(committed_offset=1, commit_timestamp=NOW_MS - 30 * DAY_MS)
    topics = [messages.OffsetCommitRequestTopic(name="young", partitions=[partition])]
    committed_offsets(node.client, group)  # waits for the coordinator
    request = messages.OffsetCommitRequest(group_id=group, topics=topics)
    response = node.client.coordinator(group).send(request, messages.OffsetCommitResponse, max_version=1)
    assert not response.topics[0].partitions[0].error_code


def fill(node):
    for topic, configs in TOPICS.items():
        node.create(topic, configs=configs)
        node.write(topic, "abc", timestamp=NOW_MS - (0 if topic in ("young", "large") else 30 * DAY_MS))
    commit_long_ago(node, "idle")


def wait_for_retention(node):
    """Returns after a whole check, which has deleted a new record that is too old."""
    node.create("canary", configs={"retention.ms": "1"})
    for end in (1, 2):
        node.write("canary", "a", timestamp=1000)
        wait_until(lambda end=end: node.start_offset("canary") == end)


def settings(node):
    image = node.services.metadata.image
    return {topic: {**image.topic_configs(topic)} for topic in TOPICS}


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("original"), SUSPENDED) as node:
        fill(node)
    create_backup(str(node.data), str(node.directory / "backup"))
    return node.directory / "backup"


@pytest.mark.parametrize("as_new_cluster", [False, True])
def test_only_the_limits_that_would_delete_restored_records_are_turned_off(backup, tmp_path, as_new_cluster):
    restore_backup(str(backup), str(tmp_path / "data"), as_new_cluster=as_new_cluster)

    with ThreadNode(tmp_path, OFTEN) as node:
        wait_for_retention(node)

        assert [node.read(topic) for topic in TOPICS] == ["abc"] * len(TOPICS)
        unlimited = {"retention.ms": "-1"}
        large = TOPICS["large"] | {"retention.bytes": "-1"}
        assert settings(node) == TOPICS | {"aged": unlimited, "short": unlimited, "large": large}
    log = (tmp_path / "node.log").read_text()
    assert "topic aged --delete retention.ms" in log and "topic short --set retention.ms=86400000" in log


def test_retention_that_the_operator_sets_again_applies_after_a_restart(backup, tmp_path, message):
    restore_backup(str(backup), str(tmp_path / "data"))
    with ThreadNode(tmp_path) as node:
        message("configs", "alter", "topic", "aged", "--delete", "retention.ms", "-b", node.bootstrap)

    with ThreadNode(tmp_path, OFTEN) as node:
        wait_until(lambda: node.start_offset("aged") == 3)


def test_health_names_each_topic_until_it_has_its_retention_again(backup, tmp_path, message):
    restore_backup(str(backup), str(tmp_path / "data"))
    with ThreadNode(tmp_path):
        pass

    with ThreadNode(tmp_path) as node:
        said = message("cluster", "health", "-b", node.bootstrap)
        assert "aged-0 (--delete retention.ms), large-0 (--set retention.bytes=100), short-0 (--set" in said
        message("configs", "alter", "topic", "short", "--set", "retention.ms=9999999999", "-b", node.bootstrap)
        message("topics", "delete", "large", "--yes", "-b", node.bootstrap)
        assert "(1 partition): aged-0" in message("cluster", "health", "-b", node.bootstrap)
        assert warning_kinds(node.bootstrap) == {"retention_turned_off"}

        (node.data / "lifted-retention").unlink()

        assert not warning_kinds(node.bootstrap)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_recovered_queue_keeps_its_present_settings(tmp_path, message, is_damaged):
    kept = {"share.delivery.delay.enable": "true", "errors.deadletterqueue.topic.name": "failed"}
    with ThreadNode(tmp_path) as node:
        node.create("jobs", "a")
        node.create("failed", configs={"errors.deadletterqueue.group.enable": "true", "retention.ms": "5"})
        for *resource, change in (
            ("broker", "--set=errors.deadletterqueue.topic.name.prefix=fail"),
            *(("group", "workers", f"--set={name}={value}") for name, value in kept.items()),
            ("group", "workers", "--set=share.delivery.pause=true"),
            ("group", "workers", "--delete=share.delivery.pause"),
        ):
            message("configs", "alter", *resource, change, "-b", node.bootstrap)
    shutil.rmtree(node.data / "metadata")
    if is_damaged:
        (node.data / "queue-settings").write_bytes(b"damaged")

    said = message("recover", "--data", node.data)

    with node:
        image = node.services.metadata.image
        assert node.read("jobs") == "a"
        assert image.resource_configs(RESOURCE_GROUP, "workers") == ({} if is_damaged else kept)
        assert ("delayed jobs run at once" in said) == is_damaged
        if not is_damaged:
            assert image.topic_configs("failed")["errors.deadletterqueue.group.enable"] == "true"
            assert image.topic_configs("failed")["retention.ms"] == "-1"
            assert node.services.config.errors_deadletterqueue_topic_name_prefix == "fail"


def test_restore_can_leave_the_retention_as_it_was(backup, tmp_path, message):
    assert "The node deletes them" in message("restore", backup, "--data", tmp_path / "data", "--apply-retention")

    with ThreadNode(tmp_path, OFTEN) as node:
        wait_until(lambda: node.start_offset("aged") == 3)
        assert settings(node) == TOPICS


def test_age_of_restored_offsets_counts_from_the_restore(backup, tmp_path, message):
    restore_backup(str(backup), str(tmp_path / "data"))
    with ThreadNode(tmp_path):
        pass

    with ThreadNode(tmp_path, OFTEN) as node:
        wait_for_retention(node)
        assert committed_offsets(node.client, "idle") == {("young", 0): 1}

        month_ago = f"restore.timestamp.ms={NOW_MS - 30 * DAY_MS}"
        message("configs", "alter", "broker", "--set", month_ago, "-b", node.bootstrap)
        wait_until(lambda: not committed_offsets(node.client, "idle"))


def test_ordinary_start_changes_no_retention_and_lets_offsets_expire(backup, tmp_path):
    shutil.copytree(backup.with_name("data"), tmp_path / "data")

    with ThreadNode(tmp_path, OFTEN) as node:
        wait_until(lambda: node.start_offset("aged") == 3 and not committed_offsets(node.client, "idle"))
        assert settings(node) == TOPICS


def test_metadata_from_a_backup_does_not_shorten_a_topic(backup, tmp_path, message):
    shutil.copytree(backup.with_name("data"), tmp_path / "data")
    with ThreadNode(tmp_path) as node:
        message("configs", "alter", "topic", "short", "--set", "retention.ms=-1", "-b", node.bootstrap)
    shutil.rmtree(node.data / "metadata")
    shutil.copytree(backup / "metadata", node.data / "metadata")

    with ThreadNode(tmp_path, OFTEN) as node:
        wait_for_retention(node)
        assert node.read("short") == "abc"


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_frozen", [False, True])
def test_restored_topic_keeps_its_expired_remote_segments(tmp_path, is_frozen):
    (tmp_path / "store").mkdir()
    store = {"remote.log.storage.system.enable": "true", "rsm.config.url": f"file://{tmp_path}/store"}
    with ThreadNode(tmp_path, {**store, **OFTEN, "remote.log.manager.task.interval.ms": "10"}) as node:
        node.create("orders", configs={"remote.storage.enable": "true", "local.retention.ms": "1"})
        node.write("orders", "abc", timestamp=NOW_MS - 2 * DAY_MS)
        wait_until(lambda: node.services.partitions.find(*ORDERS).log.log_start_offset == 3)
    shorter = {"retention.ms": DAY_MS, "local.retention.ms": DAY_MS, "remote.log.copy.disable": is_frozen}
    records = [ConfigRecord(RESOURCE_TOPIC, "orders", name, str(value).lower()) for name, value in shorter.items()]
    append_as_only_voter(OsFilesystem(), f"{node.data}/metadata", 1, records)
    create_backup(str(node.data), str(tmp_path / "backup"))
    shutil.rmtree(node.data)
    restore_backup(str(tmp_path / "backup"), str(node.data))

    with node:
        wait_for_retention(node)
        assert node.read("orders") == "abc"
        assert node.services.metadata.image.topic_configs("orders")["retention.ms"] == "-1"


@pytest.mark.exhaustive
def test_topic_that_is_copied_from_a_restored_cluster_keeps_its_old_records(backup, tmp_path, message):
    restore_backup(str(backup), str(tmp_path / "monday/data"), as_new_cluster=True)

    with ThreadNode(tmp_path / "monday") as monday, ThreadNode(tmp_path / "live", OFTEN) as live:
        copy = ("--from", monday.bootstrap, "--topics", "aged", "--once", "-b", live.bootstrap)
        message("mirrors", "create", "monday", *copy)
        wait_for_retention(live)

        assert live.read("aged") == "abc"


@pytest.mark.exhaustive
def test_unclean_election_rewinds_the_groups_that_have_read_lost_records(tmp_path, message):
    controller, two, three = controller_and_brokers(tmp_path)
    with controller, two:
        committed_offsets(two.client, "at-1")  # the coordinators begin on this broker
        two.create("other")
        set_start_offsets(two.client, "jobs-1", {("other", 0): 0})
        with three:
            create_topic(two.client, "orders", assignment=[[3]])
            two.write("orders", "ab")
            read_ahead(two)
        (three.data / "meta.properties").unlink()
        shutil.rmtree(three.data / "metadata")
        with three:
            said = message("partitions", "elect-leaders", "orders:0", "--unclean", "--yes", "-b", two.bootstrap)

            assert positions(two) == [1, 2, 1, 2]
            assert "Group at-3 goes back from offset 3 to 2 in orders-0." in said


def test_temporary_cluster_is_reached_although_the_shell_has_the_login_of_the_live_one(tmp_path, message, monkeypatch):
    (tmp_path / "admin.properties").write_text("security.protocol=SSL\n")
    monkeypatch.setenv("MILLSTREAM_COMMAND_CONFIG", str(tmp_path / "admin.properties"))

    with ThreadNode(tmp_path) as node:
        node.create("orders")
        assert "orders" in message("topics", "list", "-b", node.bootstrap, "--command-config", "")


def read_ahead(node):
    """Commit positions that are, and that are not, beyond the two records of `orders`."""
    for offset in (1, 3):
        commit_offsets(node.client, f"at-{offset}", {ORDERS: offset})
        set_start_offsets(node.client, f"jobs-{offset}", {ORDERS: offset})


def positions(node):
    offsets = [committed_offsets(node.client, f"at-{each}")[ORDERS] for each in (1, 3)]
    return offsets + [share_offsets(node.client, f"jobs-{each}")[ORDERS].start for each in (1, 3)]


def test_recovered_node_rewinds_its_groups_before_it_serves_clients(tmp_path):
    with ThreadNode(tmp_path) as node:
        node.create("orders", "ab")
        read_ahead(node)
    shutil.rmtree(node.data / "metadata")
    recover_partitions(str(node.data))

    with node:
        assert not (node.data / REWIND_GROUPS).exists()
        assert positions(node) == [1, 2, 1, 2]


@pytest.mark.exhaustive
def test_restored_cluster_is_unhealthy_until_it_has_rewound_its_groups(tmp_path):
    """It also keeps its old records and offsets."""
    nodes = controller, two, three = controller_and_brokers(tmp_path)
    with controller, three:
        three.create("young", "a")
        commit_long_ago(three, "idle")  # the coordinator begins on this broker
        with two:
            create_topic(two.client, "orders", assignment=[[2]])
            two.write("orders", "ab", timestamp=NOW_MS - 30 * DAY_MS)
            read_ahead(two)
    for node in nodes:
        create_backup(str(node.data), str(node.directory / "backup"))
        shutil.rmtree(node.data)
        restore_backup(str(node.directory / "backup"), str(node.data))
        node.settings |= OFTEN

    with controller, two:
        assert "groups_not_rewound" in warning_kinds(two.bootstrap)
        with three:
            wait_until(lambda: "groups_not_rewound" not in warning_kinds(two.bootstrap))

            assert positions(two) == [1, 2, 1, 2]
            wait_for_retention(two)
            assert (two.read("orders"), committed_offsets(two.client, "idle")) == ("ab", {("young", 0): 1})


@pytest.mark.exhaustive
def test_group_gets_all_new_records_of_a_lost_directory_although_a_producer_was_waiting(tmp_path, message, monkeypatch):
    with ThreadNode(tmp_path) as node:
        node.create("orders")
        node.write("orders", "ab")
        commit_offsets(node.client, "billing", {ORDERS: 2})
    shutil.rmtree(node.data / "orders-0")

    with node:

        def elect_and_write(*arguments, **options):
            result = elect_leaders(*arguments, **options)
            node.write("orders", "cde")
            return result

        monkeypatch.setattr("millstream.broker.operations.elections.elect_leaders", elect_and_write)
        message("partitions", "elect-leaders", "orders:0", "--unclean", "--yes", "-b", node.bootstrap)

        assert committed_offsets(node.client, "billing") == {ORDERS: 0}
