"""Mirrors of several sites that append to the topics of one centre."""

import json
import re
import shutil
from contextlib import ExitStack

import pytest
from support.exhaustive import mostly_exhaustive
from support.mirrors import QUICK
from support.mirrors.commands import alter
from support.mirrors.proxy import behind_proxy
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.mirrors import describe_mirror
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.sites import list_sites, read_site
from millstream.broker.client.topics import add_partitions, delete_topic
from millstream.broker.extensions.backup import create_backup, restore_backup
from millstream.broker.extensions.mirrors.outgoing.site_table import SiteTable
from millstream.broker.extensions.mirrors.outgoing.topics import partition_counts
from millstream.broker.tools.cli.app import run
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.topics import CreatableTopicResult, CreateTopicsResponse
from millstream.protocol.partitioner import partition_of

TOPIC = "readings"
PROMPT = {**QUICK, "linger.ms": "0", "topics.include": ".*"}


class Site(ThreadNode):
    def mirrors(self, *arguments):
        return run(["mirrors", *arguments, "-b", self.bootstrap])

    def merge(self, centre, name="north", **settings):
        self.name = name
        texts = PROMPT | {key.replace("_", "."): value for key, value in settings.items()}
        options = [f"--set={key}={value}" for key, value in texts.items()]
        assert not self.mirrors("create", name, "--to", centre.bootstrap, "--merge", *options)

    def status(self):
        return describe_mirror(self.client, self.name)

    def partitions(self):
        return [each for topic in self.status().topics for each in topic.partitions]

    def findings(self):
        found = self._run(self.services.health.findings())
        return [(each.kind, each.is_advisory) for each in found if each.kind.startswith(("mirror_", "outside_"))]

    def wait_until_sent(self):
        wait_until(lambda: not self.mirrors("sync", self.name))

    def send(self, letters):
        self.write(TOPIC, letters)
        self.wait_until_sent()

    def copy_disk(self, directory):
        self.stop()
        shutil.copytree(self.data, directory)
        self.start()

    def replace_disk(self, directory=None):
        self.stop()
        shutil.rmtree(self.data)
        if directory is not None:
            shutil.copytree(directory, self.data)
        self.start()


@pytest.fixture
def start(tmp_path):
    with ExitStack() as running:
        yield lambda name, settings=None: running.enter_context(Site(tmp_path / name, settings))


@pytest.fixture
def centre(start):
    return start("centre")


@pytest.fixture
def site(start, centre):
    return start("site")


def arrived(centre, topic=TOPIC):
    """The committed records of each partition, once no transaction is open."""
    logs = [Log(centre.client, (topic, index)) for index in centre.client.partitions(topic)]
    wait_until(lambda: all(log.end() == end_of(log) for log in logs))
    return [list(log.records(log.start(), log.end())) for log in logs]


def end_of(log):
    return end_offsets(log.client, [log.partition])[log.partition]


def letters(centre):
    return "".join(record.value.decode() for records in arrived(centre) for record in records)


def stretches_of(site, centre):
    table = SiteTable(site.name, site.services.cluster_id, -1)
    table.read_all(centre.client)
    return [stretch for known in table.stretches.values() for stretch in known.values()]


def listed(centre, capfd, *options):
    capfd.readouterr()
    assert not centre.mirrors("list", *options)
    return capfd.readouterr().out


def test_keys_of_sites_with_different_partitions_meet_in_order_with_the_name_of_their_site(start, centre, capfd):
    centre.create(TOPIC, partitions=3)
    for name, partitions in (("north", 3), ("south", 5)):
        site = start(name)
        site.create(TOPIC, partitions=partitions)
        for index in range(partitions):
            site.write(TOPIC, "ABCDEFGH"[index::partitions], index)
            site.write(TOPIC, "abcdefgh"[index::partitions], index)
        site.merge(centre, name)
        site.wait_until_sent()

    found = {}
    for index, records in enumerate(arrived(centre)):
        for record in records:
            found.setdefault((record.key, index), []).append((record.value, record.timestamp, record.headers))
    assert found == {
        (key, partition_of(key, 3)): [
            (value, NOW_MS, [("mirror.site", name)]) for name in (b"north", b"south") for value in (key.upper(), key)
        ]
        for key in (letter.encode() for letter in "abcdefgh")
    }
    assert centre.client.partitions(TOPIC) == [0, 1, 2]
    rows = json.loads(listed(centre, capfd, "--json"))
    assert [(row["name"], row["last_sent_ms"] >= NOW_MS, row["problem"]) for row in rows] == [
        ("north", True, None),
        ("south", True, None),
    ]


def test_created_topic_gets_the_cleanup_policy_and_otherwise_the_defaults_of_the_centre(site, centre):
    site.create(TOPIC, "AB", partitions=2, configs={"retention.ms": "3600000", "cleanup.policy": "compact"})
    site.merge(centre)
    site.wait_until_sent()
    add_partitions(site.client, TOPIC, 3)
    wait_until(lambda: len(site.partitions()) == 3)
    site.write(TOPIC, "C", 2)
    site.wait_until_sent()

    configs = describe_topics_configs(centre.client, [TOPIC])[TOPIC]
    assert (configs["retention.ms"].value, configs["cleanup.policy"].value) == ("604800000", "compact")
    assert (letters(centre), centre.client.partitions(TOPIC), site.status().skipped) == ("ABC", [0], [])


def test_compacted_topic_waits_while_the_centre_refuses_its_policy_and_others_go_on(tmp_path):
    def refuse_policies(request, ask):
        [topic] = request.topics
        if topic.name in (TOPIC, "prices") and topic.configs:
            refusal = CreatableTopicResult(name=topic.name, error_code=ErrorCode.POLICY_VIOLATION)
            return CreateTopicsResponse(topics=[refusal])
        return ask()

    centre = Site(tmp_path / "centre")
    with behind_proxy(centre) as proxy, Site(tmp_path / "site") as site:
        proxy.changes[ApiKey.CREATE_TOPICS] = refuse_policies
        site.create("prices", "A", configs={"cleanup.policy": "compact"})
        site.create(TOPIC, "B")

        site.merge(proxy)

        wait_until(lambda: site.findings() == [("mirror_failed", False)])
        wait_until(lambda: partition_counts(centre.client, [TOPIC]) and letters(centre) == "B")
        assert site.status().fault.startswith("prices-0: ") and not partition_counts(centre.client, ["prices"])

        centre.create("prices")
        site.wait_until_sent()
        assert ([record.value for record in arrived(centre, "prices")[0]], site.findings()) == ([b"A"], [])


def test_new_disk_and_new_topic_continue_and_are_not_taken_for_another_site(site, centre):
    site.create(TOPIC, "ABC")
    site.merge(centre)
    site.wait_until_sent()
    site.replace_disk()
    site.create(TOPIC, "D")
    site.merge(centre)
    site.wait_until_sent()
    delete_topic(site.client, TOPIC)
    site.create(TOPIC, "EFG")

    wait_until(lambda: len(letters(centre)) >= 7)
    assert (letters(centre), site.status().warning, read_site(centre.client, "north").problem) == ("ABCDEFG", "", "")
    assert not site.findings()


@pytest.mark.exhaustive
@pytest.mark.parametrize(("new", "deleted"), [("uvwxyz", 1), ("uvwxyz", 0), ("x", 1), ("x", 0)])
def test_restored_disk_sends_exactly_what_the_centre_lacks(site, centre, tmp_path, new, deleted):
    """The backup ends within a transaction, and the new records get the offsets and the epoch of sent ones."""
    site.create(TOPIC, "ABC")
    create_backup(str(site.data), str(tmp_path / "backup"))
    site.write(TOPIC, "DE")
    site.merge(centre)
    site.wait_until_sent()
    for letter in "FG":
        site.stop()
        site.start()
        site.send(letter)

    site.stop()
    shutil.rmtree(site.data)
    restore_backup(str(tmp_path / "backup"), str(site.data))
    site.start()
    site.write(TOPIC, new)
    site.delete_before(TOPIC, deleted)
    site.merge(centre)
    site.wait_until_sent()
    site.stop()
    site.start()
    site.send("!")

    assert letters(centre) == f"ABCDEFG{new}!"
    assert [each.lost_records for each in site.partitions()] == [0]


def test_older_image_of_the_disk_continues_without_a_command(site, centre, tmp_path):
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    site.copy_disk(tmp_path / "image")
    site.send("BC")

    site.replace_disk(tmp_path / "image")
    site.send("xyz")

    assert (letters(centre), site.status().warning) == ("ABCxyz", "")


def test_newer_records_are_sent_when_the_first_of_their_epoch_is_gone(site, centre, tmp_path):
    """The centre knows the checksum of a record that the site has deleted since. Compaction can cause this, too."""
    site.create(TOPIC, "A")
    site.copy_disk(tmp_path / "image")
    site.write(TOPIC, "BCDEF")
    site.merge(centre)
    site.wait_until_sent()

    site.replace_disk(tmp_path / "image")
    site.write(TOPIC, "xyz", timestamp=NOW_MS + 1)
    site.delete_before(TOPIC, 2)
    site.stop()
    site.start()
    site.merge(centre)
    site.wait_until_sent()

    assert letters(centre) == "ABCDEFyz"


@pytest.mark.parametrize("sent", mostly_exhaustive(["ABCDEF", "A"]))
def test_clone_that_has_lost_its_first_record_neither_skips_nor_repeats_others(start, site, centre, tmp_path, sent):
    """Both have other records in one leader epoch, and neither checksums nor timestamps show that."""
    site.create(TOPIC)
    site.merge(centre)
    wait_until(lambda: site.services.metadata.image.sent_offsets.get(site.name))
    site.copy_disk(tmp_path / "clone" / "data")
    site.send(sent)
    site.stop()
    centre.stop()
    clone = start("clone")
    clone.name = site.name
    clone.write(TOPIC, "xyz")
    clone.delete_before(TOPIC, 1)
    clone.stop()
    centre.start()

    clone.start()
    clone.wait_until_sent()
    clone.stop()
    site.start()
    site.send("!")

    assert letters(centre) == f"{sent}yz!"


def test_sync_fails_while_a_quiet_site_has_not_noticed_the_restore_of_its_centre(site, centre, tmp_path):
    site.create(TOPIC, "A")
    site.merge(centre, mirror_metadata_refresh_interval_ms="3600000")
    site.wait_until_sent()
    centre.copy_disk(tmp_path / "backup")
    site.send("B")
    centre.replace_disk(tmp_path / "backup")

    assert site.mirrors("sync", "north") == 1 or letters(centre) == "AB"  # the site's report may have come first

    site.send("C")
    assert letters(centre) == "ABC"


@pytest.mark.exhaustive
def test_clone_without_its_first_record_does_not_take_a_longer_stretch_for_its_own(start, site, centre, tmp_path):
    """The centre has lost what the clone has sent, and has other records of the same epoch from the original."""
    site.create(TOPIC)
    site.merge(centre)
    site.wait_until_sent()
    site.copy_disk(tmp_path / "clone" / "data")
    site.send("ABCDEF")
    site.stop()
    centre.copy_disk(tmp_path / "backup")
    clone = start("clone")
    clone.name = site.name
    clone.send("xyz")
    clone.delete_before(TOPIC, 1)
    clone.stop()
    clone.start().send("!")
    clone.stop()

    centre.replace_disk(tmp_path / "backup")
    clone.start().wait_until_sent()

    assert letters(centre) == "ABCDEFyz!"


@pytest.mark.exhaustive
def test_site_that_has_deleted_its_records_does_not_extend_the_stretch_of_its_clone(start, site, centre, tmp_path):
    """The restored centre has only the clone's stretch of an epoch, and the site has nothing to compare it with."""
    site.create(TOPIC)
    site.merge(centre)
    site.wait_until_sent()
    site.copy_disk(tmp_path / "clone" / "data")
    clone = start("clone")
    clone.name = site.name
    clone.send("ab")
    centre.stop()
    clone.write(TOPIC, "cdef")
    clone.stop()
    shutil.copytree(centre.data, tmp_path / "backup")
    centre.start()
    site.send("XYZ")
    site.delete_before(TOPIC, 3)

    centre.replace_disk(tmp_path / "backup")
    site.send("!")
    site.stop()
    clone.start().wait_until_sent()

    assert (letters(centre), [each.lost_records for each in clone.partitions()]) == ("ab!cdef", [0])


@pytest.mark.exhaustive
def test_site_that_has_deleted_its_records_extends_its_own_stretch_at_a_restored_centre(site, centre, tmp_path):
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    centre.copy_disk(tmp_path / "backup")
    site.send("B")
    site.delete_before(TOPIC, 2)

    centre.replace_disk(tmp_path / "backup")
    site.send("C")

    assert [(stretch.first, stretch.end) for stretch in stretches_of(site, centre)] == [(0, 3)]


@pytest.mark.exhaustive
def test_restored_backup_repeats_nothing_when_its_first_sent_record_has_expired(site, centre, tmp_path):
    site.create(TOPIC, "AB")
    site.merge(centre)
    site.wait_until_sent()
    wait_until(
        lambda: any(
            each.progress.offset for each in site.services.metadata.image.sent_offsets.get("north", {}).values()
        )
    )
    site.delete_before(TOPIC, 1)
    site.send("C")
    create_backup(str(site.data), str(tmp_path / "backup"))
    site.send("DE")

    site.stop()
    shutil.rmtree(site.data)
    restore_backup(str(tmp_path / "backup"), str(site.data))
    site.start()
    site.send("x")

    assert letters(centre) == "ABCDEx"


def test_restored_backup_repeats_nothing_when_its_later_epoch_has_only_aborted_records(site, centre, tmp_path):
    site.create(TOPIC, "AB")
    site.merge(centre)
    site.wait_until_sent()
    site.delete_before(TOPIC, 1)
    create_backup(str(site.data), str(tmp_path / "backup"))
    site.send("CD")
    site.stop()
    shutil.rmtree(site.data)
    restore_backup(str(tmp_path / "backup"), str(site.data))
    site.start().begin(TOPIC, "x")
    site.abort(TOPIC)
    site.wait_until_sent()

    site.stop()
    site.start().send("y")

    assert letters(centre) == "ABCDy"


def test_site_needs_only_the_acls_of_the_guide(start, site):
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    centre = start("secured", settings | {"super.users": "User:ANONYMOUS"})
    centre.create(TOPIC)
    for acl in (
        f"--topic {TOPIC} --operation WRITE",
        "--topic mirror-site.north.internal --operation CREATE --operation READ --operation WRITE",
        "--transactional-id millstream-mirror-north- --pattern prefixed --operation WRITE",
    ):
        assert not run(["acls", "create", "--allow", "User:ANONYMOUS", *acl.split(), "-b", centre.bootstrap])
    centre.stop()
    centre.settings["super.users"] = "User:admin"
    centre.start()

    site.create(TOPIC, "AB")
    site.merge(centre)
    site.wait_until_sent()
    assert centre.end_offset(TOPIC) >= 2

    site.create("forbidden", "C")
    wait_until(lambda: site.findings() == [("mirror_failed", False)])


def test_second_mirror_is_refused_only_for_the_same_topic_of_the_same_centre(site, centre, capfd):
    site.create(TOPIC, "A")
    site.create("alarms", "B")
    site.merge(centre, topics_include=f"{TOPIC}|new.*")
    capfd.readouterr()

    assert site.mirrors("create", "south", "--to", centre.bootstrap, "--merge", "--topics", "read.*") == 1
    assert "would get each record twice" in capfd.readouterr().err
    site.merge(centre, "east", topics_include=TOPIC, mirror_topic_prefix="east.")
    site.merge(centre, "west", topics_include="alarms|.*er")
    assert site.mirrors("alter", "west", "--set", "topics.include=.*") == 1

    site.create("newer", "C")
    wait_until(lambda: site.findings() == [("mirror_failed", False)] * 2)
    assert not partition_counts(centre.client, ["newer"])
    assert not site.mirrors("delete", "west")
    wait_until(lambda: partition_counts(centre.client, ["newer"]) and centre.read("newer") == "C")


def test_renamed_site_continues_although_its_own_progress_is_behind(site, centre, tmp_path):
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    centre.stop()
    site.write(TOPIC, "B")
    site.copy_disk(tmp_path / "image")
    centre.start()
    site.wait_until_sent()
    centre.stop()
    site.replace_disk(tmp_path / "image")

    site.merge(centre, "south", mirror_renamed_from="north")
    centre.start()
    site.send("C")

    [records] = arrived(centre)
    assert [(each.value, each.headers[0][1]) for each in records] == [
        (b"A", b"north"),
        (b"B", b"north"),
        (b"C", b"south"),
    ]
    assert list(site.services.metadata.image.mirrors) == ["south"]


def test_renaming_is_refused_only_if_it_drops_a_topic(site, centre, capfd):
    site.create(TOPIC, "A")
    site.create("alarms", "B")
    site.merge(centre)
    options = ["--to", centre.bootstrap, "--merge", "--set", "mirror.renamed.from=north"]

    assert site.mirrors("create", "south", *options, "--topics", TOPIC) == 1

    assert "north also sends alarms" in capfd.readouterr().err
    assert list(site.services.metadata.image.mirrors) == ["north"]
    assert not site.mirrors("create", "south", *options, "--topics", f"{TOPIC},alarms,later")
    assert list(site.services.metadata.image.mirrors) == ["south"]


def test_renamed_site_sends_its_records_again_to_a_centre_that_has_lost_its_former_table(site, centre):
    site.create(TOPIC, "AB")
    site.merge(centre)
    stored = site.services.metadata
    wait_until(lambda: any(each.progress.offset for each in stored.image.sent_offsets.get("north", {}).values()))
    site.stop()
    assert not run(["topics", "delete", TOPIC, "mirror-site.north.internal", "--yes", "-b", centre.bootstrap])
    centre.stop()
    site.start()

    site.merge(centre, "south", mirror_renamed_from="north")
    centre.start()

    wait_until(lambda: centre.services.metadata.image.topic(TOPIC) and letters(centre) == "AB")


def test_renamed_site_that_may_not_read_its_former_table_waits_only_where_it_had_a_backlog(start, site):
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    centre = start("secured", settings | {"allow.everyone.if.no.acl.found": "true"})
    site.create(TOPIC, "A")
    site.create("alarms", "B")
    site.merge(centre)
    wait_until(
        lambda: (
            [each.progress.offset for each in site.services.metadata.image.sent_offsets.get("north", {}).values()]
            == [1, 1]
        )
    )
    acl = ["--topic", "mirror-site.north.internal", "-b", centre.bootstrap]
    assert not run(["acls", "create", "--allow", "User:other", "--operation", "READ", *acl])
    site.write("alarms", "C")

    site.merge(centre, "south", mirror_renamed_from="north")
    site.write(TOPIC, "D")

    wait_until(lambda: "READ for mirror-site.north.internal" in site.status().fault)
    wait_until(lambda: letters(centre) == "AD")
    assert centre.read("alarms") == "B"
    assert not run(["acls", "create", "--allow", "User:ANONYMOUS", "--operation", "READ", *acl])
    wait_until(lambda: centre.read("alarms") == "BC")


def centre_with_hidden_table(start, site):
    """The site has sent AB under the name north, and is stopped. It may no longer read the table of that name."""
    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    centre = start("secured", settings | {"allow.everyone.if.no.acl.found": "true"})
    site.create(TOPIC, "AB")
    site.merge(centre)
    site.wait_until_sent()
    site.stop()
    acl = ["--deny", "User:ANONYMOUS", "--topic", "mirror-site.north.internal", "--operation", "READ", "--yes"]
    allowed = ["--allow", "User:ANONYMOUS", "--topic", "mirror-site.north.internal", "--operation", "ALL"]
    for words in (allowed, acl):
        assert not run(["acls", "create", *words, "-b", centre.bootstrap])
    return centre


@pytest.mark.parametrize("has_deleted", mostly_exhaustive([False, True]))
def test_renamed_site_repeats_and_loses_nothing_when_its_hidden_former_table_is_removed(start, site, has_deleted):
    centre = centre_with_hidden_table(start, site)
    site.start().merge(centre, "south", mirror_renamed_from="north")
    if has_deleted:
        site.delete_before(TOPIC, 2)
    site.wait_until_sent()
    site.stop()

    delete_topic(centre.client, "mirror-site.north.internal")
    site.start().wait_until_sent()
    site.send("C")

    assert (letters(centre), [each.lost_records for each in site.partitions()]) == ("ABC", [0])


def test_image_of_a_renamed_site_repeats_nothing_that_was_deleted_before_its_table_noted_it(start, site, tmp_path):
    """The entry has neither the epoch nor the checksum of the last sent record, which only the image still has."""
    centre = centre_with_hidden_table(start, site)
    centre.stop()
    site.start().merge(centre, "south", mirror_renamed_from="north")
    site.copy_disk(tmp_path / "image")
    site.delete_before(TOPIC, 2)
    centre.start()
    site.wait_until_sent()
    [stretch] = stretches_of(site, centre)
    assert (stretch.end, stretch.epoch, stretch.last_crc) == (2, -1, -1)
    delete_topic(centre.client, "mirror-site.north.internal")

    site.replace_disk(tmp_path / "image")
    site.send("C")
    site.stop()  # before its centre, for which it would wait

    assert letters(centre) == "ABC"


@pytest.mark.exhaustive
@pytest.mark.parametrize("before, after", [("x", ""), ("", "x")])
def test_renamed_clone_does_not_take_the_records_of_its_original_at_a_new_centre(
    start, site, centre, tmp_path, before, after
):
    """Both have other records in one leader epoch, and the clone has none that it could compare."""
    site.create(TOPIC)
    site.merge(centre)
    site.wait_until_sent()
    site.copy_disk(tmp_path / "clone" / "data")
    site.send("ABCDEF")
    clone = start("clone")
    clone.write(TOPIC, before)
    clone.merge(centre, "south", mirror_renamed_from="north")
    clone.send(after)
    clone.delete_before(TOPIC, 1)
    centre.replace_disk()
    clone.write(TOPIC, "yz")
    clone.stop()
    accepted = f"mirror.target.cluster.id={centre.services.cluster_id}"
    assert not site.mirrors("alter", "north", "--set", accepted)
    site.wait_until_sent()

    assert not clone.start().mirrors("alter", "south", "--set", accepted)
    clone.wait_until_sent()

    assert letters(centre) == "ABCDEFyz"


@pytest.mark.exhaustive
def test_renamed_clone_sends_a_new_centre_the_records_that_its_original_has_deleted(start, site, centre, tmp_path):
    site.create(TOPIC, "AB")
    site.merge(centre)
    site.wait_until_sent()
    site.copy_disk(tmp_path / "clone" / "data")
    clone = start("clone")
    clone.merge(centre, "south", mirror_renamed_from="north")
    clone.wait_until_sent()
    site.delete_before(TOPIC, 1)
    centre.replace_disk()
    accepted = f"mirror.target.cluster.id={centre.services.cluster_id}"

    for each in (site, clone):
        assert not each.mirrors("alter", each.name, "--set", accepted)
        each.wait_until_sent()

    [records] = arrived(centre)
    assert [record.value for record in records if record.headers[0][1] == b"south"] == [b"A", b"B"]


@pytest.mark.exhaustive
def test_renamed_site_sends_all_its_records_to_a_new_centre_that_hides_the_former_name(start, site):
    centre = centre_with_hidden_table(start, site)
    site.start().merge(centre, "south", mirror_renamed_from="north")
    site.wait_until_sent()
    centre.replace_disk()
    acl = ["--allow", "User:other", "--operation", "READ", "--topic", "mirror-site.north.internal"]
    assert not run(["acls", "create", *acl, "-b", centre.bootstrap])

    assert not site.mirrors("alter", "south", "--set", f"mirror.target.cluster.id={centre.services.cluster_id}")
    site.send("C")

    assert letters(centre) == "ABC"


def test_site_repeats_nothing_when_its_table_has_expired_before_it_was_compacted(site, centre):
    table = "mirror-site.north.internal"
    site.create(TOPIC, "AB")
    site.merge(centre)
    wait_until(
        lambda: any(
            each.progress.offset for each in site.services.metadata.image.sent_offsets.get("north", {}).values()
        )
    )
    site.stop()
    alter(centre.bootstrap, "topic", table, "cleanup.policy=delete")
    centre.delete_before(table, centre.end_offset(table))
    alter(centre.bootstrap, "topic", table, "cleanup.policy=compact")

    site.start()
    site.send("C")

    assert letters(centre) == "ABC"


def test_two_sites_with_one_name_are_noticed_and_lose_nothing(start, site, centre, capfd):
    twin = start("twin")
    for each, first in ((site, "A"), (twin, "a")):
        each.create(TOPIC, first)
        each.merge(centre)
        each.wait_until_sent()
    site.send("B")
    twin.send("b")

    assert letters(centre) == "AaBb"
    for each in (site, twin):
        wait_until(lambda each=each: "two sites have the same name" in each.status().warning)
        wait_until(lambda each=each: each.findings() == [("mirror_name_used_twice", True)])
    wait_until(lambda: "two sites have the same name" in listed(centre, capfd))

    assert not twin.mirrors("delete", "north")
    twin.merge(centre, "south")
    twin.wait_until_sent()
    assert not twin.findings()


def test_ordinary_mirror_leaves_the_topic_of_a_centre_alone_and_advises_a_merge(start, site, centre, capfd):
    centre.create(TOPIC, configs={"max.message.bytes": "20000"})
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    other = start("other")
    other.name = "south"
    other.create(TOPIC, "b", partitions=2)
    capfd.readouterr()

    assert not other.mirrors("create", "south", "--to", centre.bootstrap)

    assert "create the mirror with --merge" in capfd.readouterr().err
    wait_until(lambda: other.findings() == [("mirror_failed", False)])
    [why] = [each.why for each in other.status().skipped if each.name == f"{TOPIC}-0"]
    assert other.mirrors("sync", "south")
    limit = describe_topics_configs(centre.client, [TOPIC])[TOPIC]["max.message.bytes"].value
    assert (limit, partition_counts(centre.client, [TOPIC])) == ("20000", {TOPIC: 1})
    assert ("--merge" in why, "delete the topic" in why) == (True, False)
    assert not other.mirrors("delete", "south")
    other.merge(centre, "south")
    other.wait_until_sent()
    assert (letters(centre), other.findings()) == ("Ab", [])


def test_sites_with_one_name_are_noticed_when_they_never_run_together(start, site, centre):
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    site.stop()
    twin = start("twin")
    twin.create(TOPIC, "a")
    twin.merge(centre)
    twin.wait_until_sent()
    assert not twin.status().warning
    twin.stop()
    site.start()
    site.send("B")

    assert letters(centre) == "AaB"
    assert twin.services.cluster_id in read_site(centre.client, "north").problem


@pytest.mark.exhaustive
def test_records_are_passed_on_to_a_further_centre_but_never_back(start, site, centre):
    head = start("head")
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    centre.merge(head, "region")
    centre.wait_until_sent()
    [[record]] = arrived(head)
    assert record.headers == [("mirror.site", b"north"), ("mirror.site", b"region")]
    assert [each.name for each in list_sites(head.client)] == ["region"]

    centre.merge(site, "back")
    wait_until(lambda: any("go round" in each.reason for each in centre.partitions()))
    assert letters(site) == "A"


def test_site_goes_on_when_the_centre_loses_its_topic_and_starts_again_when_it_loses_its_disk(site, centre):
    site.create(TOPIC, "A")
    site.merge(centre)
    site.wait_until_sent()
    delete_topic(centre.client, TOPIC)
    site.send("B")
    assert letters(centre) == "B"

    centre.stop()
    centre.start()
    site.send("C")
    assert letters(centre) == "BC"

    for topic in (TOPIC, "mirror-site.north.internal"):
        delete_topic(centre.client, topic)
    site.write(TOPIC, "D")
    wait_until(lambda: partition_counts(centre.client, [TOPIC]) and letters(centre) == "ABCD")


@pytest.mark.exhaustive
def test_clones_of_one_disk_are_noticed_and_send_each_record_once(start, site, centre, tmp_path):
    site.create(TOPIC, "12")
    site.merge(centre)
    site.wait_until_sent()
    site.copy_disk(tmp_path / "clone" / "data")
    clone = start("clone")
    clone.name = site.name
    for own, other in ("Aa", "Bb", "Cc"):
        site.send(own)
        clone.send(other)

    assert letters(centre) == "12AaBbCc"
    wait_until(lambda: "copies of one disk" in site.status().warning)


def test_batch_arrives_once_when_the_centre_first_refuses_a_part_of_it(site, centre):
    centre.create(TOPIC, partitions=2, configs={"max.message.bytes": "300"})
    site.create(TOPIC, partitions=2)
    crowded = [letter for letter in "abcdefgh" if partition_of(letter.encode(), 2) == 0]
    other = next(letter for letter in "abcdefgh" if letter not in crowded)
    site.write(TOPIC, other + "".join(crowded) * 10)
    site.write(TOPIC, crowded[0].upper(), 1)
    site.merge(centre, compression_type="none")
    site.wait_until_sent()

    first, second = ("".join(each.value.decode() for each in records) for records in arrived(centre))
    assert (first.replace(crowded[0].upper(), "", 1), second) == ("".join(crowded) * 10, other)
    assert first.count(crowded[0].upper()) == 1


def test_record_that_the_centre_refuses_is_found_and_skipped_alone(site, centre):
    centre.create(TOPIC, partitions=3)
    site.create(TOPIC, "ABC", partitions=2)
    site.write(TOPIC, "X", timestamp=NOW_MS + 1_800_000)
    site.write(TOPIC, "DE")
    site.write(TOPIC, "FGH", 1)
    alter(centre.bootstrap, "topic", TOPIC, "message.timestamp.after.max.ms=0")
    site.merge(centre)

    wait_until(lambda: [(each.state, each.lag) for each in site.partitions()] == [("FAILED", 3), ("MIRRORING", 0)])
    [command] = re.findall(r"millstream mirrors (skip [^`]*)`", site.partitions()[0].reason)
    assert not site.mirrors(*command.split())
    site.wait_until_sent()
    assert "".join(sorted(letters(centre))) == "ABCDEFGH"


def test_few_records_linger_and_many_do_not(site, centre):
    site.create(TOPIC, "A")
    site.merge(centre, linger_ms="3600000", fetch_max_bytes="1000")
    site.wait_until_sent()
    site.write(TOPIC, "B")
    refreshed_ms = site.status().refreshed_ms
    wait_until(lambda: site.status().refreshed_ms > refreshed_ms + 1000)
    assert (letters(centre), [(each.state, each.lag) for each in site.partitions()]) == ("A", [("MIRRORING", 1)])

    site.write(TOPIC, "C" * 7)
    wait_until(lambda: letters(centre).startswith("ABC"))


def test_site_without_records_is_listed_as_never_having_sent(site, centre, capfd):
    site.merge(centre)
    wait_until(lambda: partition_counts(centre.client, ["mirror-site.north.internal"]))
    wait_until(lambda: site.services.cluster_id in listed(centre, capfd, "--json"))
    assert read_site(centre.client, "north").sent_ms is None

    site.create(TOPIC, "A")
    site.wait_until_sent()
    sent_ms = wait_until(lambda: read_site(centre.client, "north").sent_ms)
    end = centre.end_offset("mirror-site.north.internal")
    site.stop()
    site.start()
    wait_until(lambda: Log(centre.client, ("mirror-site.north.internal", 0)).end() > end + 1)
    assert read_site(centre.client, "north").sent_ms == sent_ms


def test_options_and_commands_without_a_meaning_are_refused(site, centre, capfd):
    def refusal(*arguments):
        capfd.readouterr()
        assert site.mirrors(*arguments) in (1, 2)
        return capfd.readouterr().err

    create = ["create", "north", "--to", centre.bootstrap, "--merge"]
    assert "--merge needs --to" in refusal("create", "north", "--from", centre.bootstrap, "--merge")
    assert "only for mirrors that copy to" in refusal("create", "in", "--from", centre.bootstrap, "-s", "linger.ms=1")
    assert "needs the names of its topics" in refusal(*create)
    assert "no effect on a merging mirror" in refusal(*create, "--set", "groups.include=a")
    assert "copies no schemas" in refusal(*create, "--schema-registry", f"http://{centre.bootstrap}")
    site.merge(centre)
    assert "mirror.merge cannot change" in refusal("alter", "north", "--reset", "mirror.merge")
    assert "not meant to be equal" in refusal("verify", "north")
    for command in ("promote", "failover", "pause", "copy-late"):
        assert "always accept writes" in refusal(command, "north")
    assert not site.mirrors("alter", "north", "--set", "compression.type=zstd")
    assert not site.mirrors("delete", "north")
