"""Records that an outgoing mirror has not sent: they do not expire, and status, metrics and health report them."""

import re
import shlex
import shutil
import threading

import pytest
from support.exhaustive import mostly_exhaustive
from support.mirrors import QUICK
from support.mirrors.on_threads import back_up, restore
from support.mirrors.proxy import behind_proxy, without_rounds
from support.thread_node import NOW_MS, ThreadNode, controller_and_brokers
from support.waiting import wait_until

from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import (
    MirrorStatus,
    Outcome,
    PartitionStatus,
    TopicStatus,
    describe_mirror,
    send_command,
    sync_mirror,
)
from millstream.broker.client.sites import read_site
from millstream.broker.client.topics import delete_topics
from millstream.broker.extensions.admin.mirror_metrics import mirror_families, read_mirrors
from millstream.broker.extensions.admin.node_metrics import health_families
from millstream.broker.extensions.mirrors.commands import unsent
from millstream.broker.extensions.mirrors.commands.commands import unsent_count
from millstream.broker.extensions.mirrors.incoming.refresh import runner_of
from millstream.broker.metadata import SentOffsets, SentOffsetsRecord, SentProgress
from millstream.broker.metadata_log import append_as_only_voter
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.mirror_commands import AcceptLoss, AlterMirror, CreateMirror, DeleteMirror, SkipRecords
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ApiKey
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.records import Record, build_batch
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.slow

TOPIC = "readings"
DAY_MS = 86_400_000
SITE = {"log.retention.check.interval.ms": "50"}
# The target keeps its own retention.
MIRROR = {**QUICK, "mirror.direction": "out", "topic.properties.exclude": ".*", "request.timeout.ms": "5000"}
MERGING = {**QUICK, "mirror.direction": "out", "mirror.merge": "true", "linger.ms": "0", "request.timeout.ms": "5000"}
MERGING["topics.include"] = ".*"


@pytest.fixture
def site(tmp_path, centre):
    """It stops before the centre, because a stop would otherwise wait for the mirror's transaction."""
    with ThreadNode(tmp_path / "site", SITE) as node:
        node.mirror_settings = MIRROR
        yield node


@pytest.fixture(params=mostly_exhaustive(["copying", "merging"]))
def kind(request, site):
    """Runs a test with both kinds of outgoing mirrors."""
    if request.param == "merging":
        site.mirror_settings = MERGING


@pytest.fixture
def centre(tmp_path):
    with ThreadNode(tmp_path / "centre") as node:
        yield node


def forward(site, centre, name="up", letters="AB"):
    """Returns when the centre has the topic, and the site knows it."""
    if TOPIC not in site.services.metadata.image.topics_by_name:
        site.create(TOPIC, letters, configs={"message.timestamp.after.max.ms": str(9 * DAY_MS)})
    send_command(
        site.client, CreateMirror(name, {**site.mirror_settings, "bootstrap.servers": centre.bootstrap}), Outcome
    )
    wait_until(lambda: [(each.end_offset, each.lag) for each in partitions(site, name)] == [(len(letters), 0)])


def partitions(site, name="up", topic=TOPIC):
    return [
        each for found in describe_mirror(site.client, name).topics if found.name == topic for each in found.partitions
    ]


def numbers(site, topic=TOPIC):
    return [(each.lag, each.lost_records) for each in partitions(site, topic=topic)]


def configure(node, topic=TOPIC, **settings):
    changes = {name.replace("_", "."): str(value) for name, value in settings.items()}
    alter_configs(node.client, ResourceType.TOPIC, topic, Alterations(set=changes), validate_only=False)


def is_empty(site, topic, index=0):
    log = Log(site.client, (topic, index))
    return log.start() == log.end()


def stored_offsets(site):
    return sorted(each.progress.offset for each in site.services.metadata.image.sent_offsets.get("up", {}).values())


def wait_for_retention(site):
    """Returns after a whole check of the retention, which a topic that no mirror sends shows."""
    if "__witness" not in site.services.metadata.image.topics_by_name:
        site.create("__witness", configs={"retention.ms": "1"})
    for _ in range(2):
        site.write("__witness", "A")
        wait_until(lambda: is_empty(site, "__witness"))


def findings(site):
    return [each for each in site._run(site.services.health.findings()) if each.kind.startswith("mirror_")]


def metric(site, name):
    lines = mirror_families(site._run(read_mirrors(site.services)))
    return [float(line.split()[-1]) for line in lines if line.startswith(f"{name}{{")]


def restart(node):
    node.stop()
    node.start()


def test_unsent_records_outlast_their_retention_and_a_restart_until_they_are_sent(site, centre, kind):
    forward(site, centre)
    assert metric(site, "kafka_mirror_bytes_total") > [0]
    configure(site, retention_ms=1)
    wait_until(lambda: is_empty(site, TOPIC))
    centre.stop()
    site.write(TOPIC, "CDE")
    site.create("later", "XY", configs={"retention.ms": "1"})
    wait_until(
        lambda: (
            [each.progress.behind_since_ms for each in site.services.metadata.image.sent_offsets["up"].values()].count(
                None
            )
            == 0
        )
    )
    [before] = partitions(site)

    restart(site)

    wait_for_retention(site)
    assert (site.read(TOPIC), site.read("later")) == ("CDE", "XY")
    assert (numbers(site), numbers(site, "later")) == ([(3, 0)], [(2, 0)])
    assert metric(site, "kafka_mirror_lag_records") == [2, 3]
    assert partitions(site)[0].behind_ms >= before.behind_ms
    centre.start()
    wait_until(lambda: is_empty(site, TOPIC) and is_empty(site, "later"))
    assert (centre.read(TOPIC), centre.read("later")) == ("ABCDE", "XY")
    assert not findings(site)


def test_loss_is_counted_at_once_and_warns_until_it_is_accepted(site, centre, kind):
    forward(site, centre)
    wait_until(lambda: stored_offsets(site) == [2])
    centre.stop()
    site.write(TOPIC, "CDE")
    configure(site, retention_bytes=0)
    wait_until(lambda: is_empty(site, TOPIC))
    assert numbers(site) == [(0, 3)]
    configure(site, retention_bytes=-1)

    restart(site)

    [finding] = wait_until(lambda: findings(site))
    assert (finding.kind, finding.partitions, finding.is_advisory) == ("mirror_lost_records", ("readings-0",), False)
    assert finding.command in "".join(health_families([finding], []))
    assert metric(site, "kafka_mirror_lost_records") == [3]
    assert not run([*finding.command.split()[1:], "-b", site.bootstrap])
    assert not findings(site)
    site.write(TOPIC, "F")
    centre.start()
    wait_until(lambda: stored_offsets(site) == [6])
    assert (centre.read(TOPIC), numbers(site), findings(site)) == ("ABF", [(0, 3)], [])

    centre.stop()
    site.write(TOPIC, "G")
    site.delete_before(TOPIC, 7)
    assert numbers(site) == [(0, 4)]
    assert [each.kind for each in findings(site)] == ["mirror_lost_records"]


def test_refused_record_fails_health_until_the_command_of_the_status_skips_it(site, centre, kind):
    forward(site, centre)
    centre.stop()  # so that one batch has all records
    site.write(TOPIC, "CDE")
    site.write(TOPIC, "X", timestamp=NOW_MS + 3 * DAY_MS)
    site.write(TOPIC, "FG")
    centre.start()

    wait_until(lambda: [(each.state, each.lag) for each in partitions(site)] == [("FAILED", 3)])
    assert [(each.kind, each.partitions) for each in findings(site)] == [("mirror_failed", ("readings-0",))]
    with pytest.raises(ClientError, match="has no record at offset 8"):
        send_command(site.client, SkipRecords("up", TOPIC, 0, 8), Outcome)
    [command] = re.findall("`millstream (.*)`", partitions(site)[0].reason)
    assert command == "mirrors skip up readings:0 5"
    assert not run([*shlex.split(command), "-b", site.bootstrap])

    wait_until(lambda: centre.read(TOPIC) == "ABCDEFG")
    wait_until(
        lambda: [each.accepted_records for each in site.services.metadata.image.sent_offsets["up"].values()] == [1]
    )
    assert (site.read(TOPIC), numbers(site), findings(site)) == ("ABCDEXFG", [(0, 1)], [])


@pytest.mark.exhaustive
def test_healthy_status_does_not_list_the_minimum_of_replicas(site, centre):
    site.create(TOPIC, configs={"min.insync.replicas": "2", "message.timestamp.type": "LogAppendTime"})
    forward(site, centre, letters="")

    skipped = wait_until(lambda: describe_mirror(site.client, "up").skipped)

    assert [each.name for each in skipped] == ["message.timestamp.type of readings"]


@pytest.mark.exhaustive
def test_skip_leaves_out_only_refused_records(site, centre, kind):
    forward(site, centre)
    for letters in ("XY", "C", "Z", "D"):
        site.write(TOPIC, letters, timestamp=NOW_MS + 3 * DAY_MS * (letters > "W"))
    wait_until(lambda: findings(site))

    send_command(site.client, SkipRecords("up", TOPIC, 0, 6), Outcome)

    wait_until(lambda: centre.read(TOPIC) == "ABCD")


@pytest.mark.exhaustive
def test_expired_markers_and_older_deletions_are_no_loss(site, centre, kind):
    site.create(TOPIC, "XY")
    site.delete_before(TOPIC, 2)
    site.commit(TOPIC, site.begin(TOPIC, "A"))
    forward(site, centre, letters="XYA-")
    configure(site, retention_ms=1)
    wait_until(lambda: site.start_offset(TOPIC) == 4)

    restart(site)

    site.write(TOPIC, "B")
    wait_until(lambda: stored_offsets(site) == [5])
    assert (centre.read(TOPIC), numbers(site), findings(site)) == ("AB", [(0, 0)], [])


@pytest.mark.exhaustive
def test_loss_of_a_topic_that_was_never_sent_stays_counted_when_the_link_is_back(site, centre, kind):
    forward(site, centre)
    centre.stop()
    site.create("later", "XYZ")
    site.delete_before("later", 2)
    assert numbers(site, "later") == [(1, 2)]

    centre.start()

    wait_until(lambda: stored_offsets(site) == [2, 3])
    assert (centre.read("later"), numbers(site, "later")) == ("Z", [(0, 2)])
    assert send_command(site.client, AcceptLoss("up"), Outcome).topics == ["later"]


@pytest.mark.exhaustive
def test_records_wait_for_the_slowest_mirror_until_it_is_deleted(site, centre, tmp_path):
    with ThreadNode(tmp_path / "other") as other:
        forward(site, other, "second")
    forward(site, centre)
    site.write(TOPIC, "C")
    configure(site, retention_ms=1)
    wait_until(lambda: stored_offsets(site) == [3])
    wait_for_retention(site)
    assert site.read(TOPIC).endswith("C")

    outcome = send_command(site.client, DeleteMirror("second"), Outcome)

    assert outcome.messages == ["Not sent: 1 of the records. Without the mirror, they expire as usual."]
    wait_until(lambda: is_empty(site, TOPIC))
    assert list(site.services.metadata.image.sent_offsets) == ["up"]


@pytest.mark.parametrize(
    ("node_id", "lags", "count"), [(1, [0, 2], 2), (1, [], 0), (1, [2, None], None), (-1, [], None)]
)
def test_unsent_records_are_unknown_while_a_node_does_not_answer(node_id, lags, count):
    found = [PartitionStatus(index, "", lag=lag) for index, lag in enumerate(lags)]
    status = MirrorStatus("up", node_id=node_id, topics=[TopicStatus(TOPIC, "", "", found)])

    assert unsent_count(status) == count


@pytest.mark.exhaustive
def test_partition_goes_on_without_a_pause_when_its_refused_record_is_deleted(site, centre):
    site.mirror_settings = {**MIRROR, "mirror.failed.retry.max.backoff.ms": "300000"}
    forward(site, centre)
    site.write(TOPIC, "X", timestamp=NOW_MS + 3 * DAY_MS)
    site.write(TOPIC, "C")
    wait_until(lambda: findings(site))

    site.delete_before(TOPIC, 3)

    wait_until(lambda: centre.read(TOPIC) == "ABC")
    assert numbers(site)[0][1] == 1
    assert [each.kind for each in findings(site)] == ["mirror_lost_records"]


@pytest.mark.exhaustive
def test_remote_segments_wait_for_the_mirror_and_local_ones_do_not(tmp_path, centre):
    (tmp_path / "store").mkdir()
    store = {"remote.log.storage.system.enable": "true", "rsm.config.url": f"file://{tmp_path}/store"}
    with ThreadNode(tmp_path / "site", {**SITE, **store, "remote.log.manager.task.interval.ms": "10"}) as site:
        send_command(site.client, CreateMirror("up", {**MIRROR, "bootstrap.servers": centre.bootstrap}), Outcome)
        centre.stop()
        for topic in (TOPIC, "__witness"):
            site.create(topic, "AB", configs={"remote.storage.enable": "true", "retention.ms": "1"})
            wait_until(lambda topic=topic: site.services.partitions.find(topic, 0).log.log_start_offset == 2)
        wait_for_retention(site)
        assert site.read(TOPIC) == "AB"

        centre.start()

        wait_until(lambda: is_empty(site, TOPIC))
        assert centre.read(TOPIC) == "AB"


@pytest.mark.exhaustive
def test_tombstone_stays_until_it_is_sent(tmp_path, centre):
    compacted = {"cleanup.policy": "compact", "delete.retention.ms": "0", "max.compaction.lag.ms": "1"}

    def values(node, topic):
        log = Log(node.client, (topic, 0))
        return [record.value for record in log.records(log.start(), log.end())]

    with ThreadNode(tmp_path / "site", {"log.cleaner.backoff.ms": "10"}) as site:
        send_command(site.client, CreateMirror("up", {**MIRROR, "bootstrap.servers": centre.bootstrap}), Outcome)
        centre.stop()
        for topic in (TOPIC, "__witness"):
            site.create(topic, "A", configs=compacted)
            batch = build_batch([Record(0, NOW_MS, b"a", None)])
            request = produce_request({(topic, 0): batch}, acks=ACKS_ALL, timeout_ms=site.client.timeout_ms)
            site.client.leader(topic, 0).send(request, ProduceResponse, max_version=11)
            site.write(topic, "B")
        wait_until(lambda: values(site, "__witness") == [b"B"])
        assert values(site, TOPIC) == [None, b"B"]

        centre.start()

        wait_until(lambda: values(site, TOPIC) == [b"B"])
        assert values(centre, TOPIC) == [None, b"B"]


@pytest.mark.exhaustive
def test_new_records_wait_when_they_get_the_offsets_of_sent_ones_that_were_lost(site, centre):
    forward(site, centre)
    wait_until(lambda: stored_offsets(site) == [2])
    centre.stop()
    site.stop()
    # As after a power failure without fsync: the target had one more record of this leader epoch.
    topic_id = site.services.metadata.image.topics_by_name[TOPIC].topic_id
    stored = site.services.metadata.image.sent_offsets["up"][topic_id, 0]
    ahead = SentOffsets(SentProgress(3, stored.progress.leader_epoch, 3))
    append_as_only_voter(OsFilesystem(), f"{site.data}/metadata", 1, [SentOffsetsRecord("up", topic_id, 0, ahead)])
    site.start()
    site.write(TOPIC, "C")

    configure(site, retention_ms=1)

    wait_for_retention(site)
    assert site.read(TOPIC).endswith("C")


def test_other_cluster_at_the_address_gets_nothing_until_the_command_of_the_status_accepts_it(site, centre, kind):
    forward(site, centre)
    centre.stop()
    shutil.rmtree(centre.data)
    site.write(TOPIC, "C")

    centre.start()

    fault = wait_until(lambda: describe_mirror(site.client, "up").fault)
    assert ([each.kind for each in findings(site)], numbers(site)) == (["mirror_failed"], [(1, 0)])
    assert not centre.services.metadata.image.topics_by_name
    [command] = re.findall("`millstream (.*)`", fault)
    assert not run([*shlex.split(command), "-b", site.bootstrap])
    wait_until(lambda: TOPIC in centre.services.metadata.image.topics_by_name and centre.read(TOPIC) == "ABC")
    assert (describe_mirror(site.client, "up").source_cluster_id, findings(site)) == (centre.services.cluster_id, [])
    assert not send_command(site.client, AlterMirror("up", {"linger.ms": "1"}), Outcome).refusals


def without_cluster_id(_, ask):
    response = ask()
    response.cluster_id = None
    return response


def test_target_without_a_cluster_id_gets_records_from_a_mirror_that_knows_none(site, tmp_path):
    centre = ThreadNode(tmp_path / "proxied")
    with behind_proxy(centre) as proxy:
        proxy.changes[ApiKey.METADATA] = without_cluster_id

        forward(site, proxy)

        wait_until(lambda: centre.read(TOPIC) == "AB")
        assert not findings(site)
        site.stop()


def test_cluster_without_an_id_gets_nothing_from_a_mirror_that_knows_its_target(site, tmp_path):
    centre = ThreadNode(tmp_path / "proxied")
    with behind_proxy(centre) as proxy:
        forward(site, proxy)
        site.stop()
        proxy.changes[ApiKey.METADATA] = without_cluster_id

        site.start().write(TOPIC, "C")

        assert "a cluster without an id" in wait_until(lambda: describe_mirror(site.client, "up").fault)
        assert ([each.kind for each in findings(site)], centre.read(TOPIC)) == (["mirror_failed"], "AB")
        proxy.changes.clear()
        wait_until(lambda: centre.read(TOPIC) == "ABC" and not findings(site))
        site.stop()


def test_sync_fails_only_while_no_controller_stores_the_progress(tmp_path, centre, monkeypatch):
    controller, *brokers = controller_and_brokers(tmp_path)
    with controller, brokers[0] as site, brokers[1]:
        wait_until(lambda: len(site.client.brokers()) == 2)
        name = next(name for name in "abcdefgh" if runner_of(site.services.metadata.image, name) == 3)
        site.mirror_settings = MERGING
        site.create(TOPIC, "AB", assignment=[[2]])
        forward(site, centre, name)
        assert not sync_mirror(site.client, name).refusals
        controller.stop()
        site.write(TOPIC, "C")
        wait_until(lambda: [each.end_offset for each in partitions(site, name)] == [3])

        with monkeypatch.context() as patch:
            patch.setattr(unsent, "PROGRESS_WAIT_S_MAX", 0.1)
            [refusal] = sync_mirror(site.client, name).refusals

        assert "has not stored its progress" in refusal
        controller.start()
        wait_until(lambda: not sync_mirror(site.client, name).refusals)


def test_quiet_mirror_repairs_a_restored_target_and_counts_what_is_gone(site, centre, kind):
    forward(site, centre)
    back_up(centre)
    site.write(TOPIC, "CDE")
    wait_until(lambda: numbers(site) == [(0, 0)])
    site.delete_before(TOPIC, 3)

    restore(centre)

    wait_until(lambda: centre.read(TOPIC) == "ABDE")
    wait_until(lambda: numbers(site) == [(0, 1)])


def test_site_leaves_no_gap_at_a_centre_that_is_restored_to_the_start_of_the_same_producer(site, tmp_path):
    """That centre knows the producer's epoch and none of its sequence numbers, so it accepts the next transaction."""
    centre, image, has_begun = ThreadNode(tmp_path / "restored"), tmp_path / "image", threading.Event()

    def interrupt(request, ask):
        has_begun.set()
        raise ConnectionResetError

    with behind_proxy(centre) as proxy:
        proxy.changes = {ApiKey.API_VERSIONS: without_rounds, ApiKey.ADD_PARTITIONS_TO_TXN: interrupt}
        centre.create(TOPIC)
        site.create(TOPIC, "AB")
        settings = {"bootstrap.servers": proxy.bootstrap, "mirror.metadata.refresh.interval.ms": str(DAY_MS)}
        send_command(site.client, CreateMirror("up", MERGING | settings), Outcome)
        wait_until(has_begun.is_set)
        centre.stop()
        shutil.copytree(centre.data, image)
        centre.start()
        del proxy.changes[ApiKey.ADD_PARTITIONS_TO_TXN]
        wait_until(lambda: centre.read(TOPIC) == "AB" and read_site(centre.client, "up").report.backlog == 0)

        centre.stop()
        shutil.rmtree(centre.data)
        shutil.copytree(image, centre.data)
        centre.start()
        site.write(TOPIC, "C")

        wait_until(lambda: "C" in centre.read(TOPIC))
        assert centre.read(TOPIC) == "ABC"


def test_nothing_is_sent_while_the_table_of_progress_expires(site, centre, kind):
    table = parse_settings({**site.mirror_settings, "bootstrap.servers": centre.bootstrap}).table_topic("up")
    centre.create(table)
    site.create(TOPIC, "AB")
    send_command(
        site.client, CreateMirror("up", {**site.mirror_settings, "bootstrap.servers": centre.bootstrap}), Outcome
    )

    fault = wait_until(lambda: describe_mirror(site.client, "up").fault)
    assert TOPIC not in centre.services.metadata.image.topics_by_name
    assert not run([*shlex.split(fault.rpartition("millstream ")[2]), "-b", centre.bootstrap])

    wait_until(lambda: TOPIC in centre.services.metadata.image.topics_by_name and centre.read(TOPIC) == "AB")


@pytest.mark.exhaustive
def test_metadata_forget_deleted_and_excluded_topics(site, centre):
    forward(site, centre)
    site.create("later", "X")
    wait_until(lambda: stored_offsets(site) == [1, 2])

    delete_topics(site.client, ["later"])
    wait_until(lambda: stored_offsets(site) == [2])
    send_command(site.client, AlterMirror("up", {"topics.exclude": TOPIC}), Outcome)
    wait_until(lambda: not site.services.metadata.image.sent_offsets)


@pytest.mark.exhaustive
def test_leader_keeps_records_for_a_mirror_on_another_node(tmp_path, centre):
    controller, *brokers = controller_and_brokers(tmp_path)
    for broker in brokers:
        broker.settings |= SITE
    with controller, brokers[0] as site, brokers[1]:
        wait_until(lambda: len(site.client.brokers()) == 2)
        site.create(TOPIC, partitions=2, replication_factor=1, configs={"retention.ms": "1"})
        send_command(site.client, CreateMirror("up", {**MIRROR, "bootstrap.servers": centre.bootstrap}), Outcome)
        centre.stop()
        for index in (0, 1):
            site.write(TOPIC, "AB", index)
        site.create("__witness", partitions=2, replication_factor=1, configs={"retention.ms": "1"})
        for index in (0, 1, 0, 1):
            site.write("__witness", "A", index)
            wait_until(lambda index=index: is_empty(site, "__witness", index))
        assert [site.read(TOPIC, index) for index in (0, 1)] == ["AB", "AB"]
        wait_until(lambda: [lag for broker in brokers for lag in metric(broker, "kafka_mirror_lag_records")] == [4])

        centre.start()

        wait_until(lambda: is_empty(site, TOPIC, 0) and is_empty(site, TOPIC, 1))
        assert [centre.read(TOPIC, index) for index in (0, 1)] == ["AB", "AB"]
        assert stored_offsets(site)
