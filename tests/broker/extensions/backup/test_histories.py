"""After `recover`, a tiered topic has the records of its own history, whatever else is in the object store."""

import shutil

import pytest
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.extensions.backup import create_backup, recover_partitions, restore_backup
from millstream.broker.extensions.object_lineage import LINEAGE_FILE
from millstream.broker.health.findings import Kind
from millstream.broker.health.tiering import tiering_findings
from millstream.broker.metadata import owner_of
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive

TOPIC = "orders"


class Tiered(ThreadNode):
    def __init__(self, directory):
        self.store = directory.parent / "store"
        self.store.mkdir(exist_ok=True)
        often = dict.fromkeys(("remote.log.manager.task.interval.ms", "log.retention.check.interval.ms"), "20")
        store = {"remote.log.storage.system.enable": "true", "rsm.config.url": f"file://{self.store}"}
        super().__init__(directory, often | store)

    def command(self, words):
        return run([*words.split(), "-b", self.bootstrap])

    def alter(self, setting):
        assert self.command(f"configs alter topic {TOPIC} --set {setting}") == 0

    def upload(self, letters="", partition=0):
        """Write the records, and wait until the whole partition is only in the store."""
        self.write(TOPIC, letters, partition)
        self.alter("local.retention.ms=1")
        log = self.services.partitions.find(TOPIC, partition).log
        wait_until(lambda: log.log_start_offset == log.log_end_offset, "all records are only in the store")
        self.alter("local.retention.ms=-2")

    def back_up(self):
        create_backup(str(self.data), str(self.store.with_name("backup")))

    def restore(self, **options):
        self.stop()
        shutil.rmtree(self.data, ignore_errors=True)
        restore_backup(str(self.store.with_name("backup")), str(self.data), **options)
        return self

    def snapshot(self):
        """Returns a function that stops the node, and puts its present files back."""
        self.stop()
        copy = shutil.copytree(self.data, self.directory / "snapshot")
        self.start()

        def put_back():
            self.stop()
            self.data.rename(self.directory / "former")
            copy.rename(self.data)

        return put_back

    def recover(self, mishap=None):
        self.stop()
        shutil.rmtree(self.data / "metadata")
        if mishap:
            mishap(self.data)
        recovered = recover_partitions(str(self.data))
        self.start()
        if recovered.lineage_problem:
            self.alter("remote.storage.enable=true")
        self.wait_for_search()
        return recovered

    def wait_for_search(self, partition=0):
        def has_ended():
            led = self.services.tiering._led.get(one := self.services.partitions.find(TOPIC, partition))
            remote_log = led and self.services.tiering.remote_log_of(one)
            is_released = one.held_start_offset is None  # at the first check after the search
            return led and (led.lost.doubts(remote_log) or (is_released and not led.lost.is_due(remote_log)))

        wait_until(has_ended, "the search has ended")

    def doubts(self):
        async def problems():
            found = tiering_findings(1, self.services.tiering)
            return " ".join(each.problem for each in found if each.kind == Kind.REMOTE_RECORDS_UNCLAIMED)

        return self._run(problems())


@pytest.fixture
def live(tmp_path):
    with Tiered(tmp_path / "live") as node:
        node.create(TOPIC, configs={"remote.storage.enable": "true", "retention.ms": "-1"})
        yield node


def remove_lineage(data):
    (data / LINEAGE_FILE).unlink()


def damage_lineage(data):
    (data / LINEAGE_FILE).write_bytes((data / LINEAGE_FILE).read_bytes().replace(b",0,", b",1,"))


def drill(live, letters):
    """A copy of the cluster uploads its records. Returns its objects."""
    live.back_up()
    with Tiered(live.directory.with_name("copy")).restore(as_new_cluster=True) as copy:
        copy.upload(letters)
        return list(live.store.rglob(f"{owner_of(copy.services.metadata.image)}{'?' * 10}-*"))


def test_records_that_a_restore_has_discarded_stay_away_through_several_recoveries(live):
    live.upload("ab")
    live.back_up()
    live.upload("XYZ")

    assert live.restore().recover().tiered == [TOPIC]
    assert live.read(TOPIC) == "ab"

    live.restore().start()
    for add, expected in ((live.upload, "abc"), (live.upload, "abcd"), (lambda each: live.write(TOPIC, each), "abcde")):
        add(expected[-1])
        live.recover()
        assert (live.read(TOPIC), live.doubts()) == (expected, "")


def test_copied_directory_takes_no_later_uploads_of_its_original(live):
    live.upload("ab")
    put_back = live.snapshot()
    live.upload("XYZ")
    put_back()
    live.start()

    live.recover()

    assert (live.read(TOPIC), live.doubts()) == ("ab", "")


def test_uploads_of_a_drill_count_neither_for_old_metadata_nor_for_a_recovery(live):
    live.upload("a")
    live.write(TOPIC, "b")
    drill(live, "XYZ")
    live.upload("c")
    live.stop()
    (live.data / "metadata").rename(live.directory / "metadata")
    shutil.copytree(live.store.with_name("backup") / "metadata", live.data / "metadata")

    live.start().wait_for_search()
    assert live.read(TOPIC) == "abc"

    live.recover()
    assert (live.read(TOPIC), live.doubts()) == ("abc", "")


def test_node_that_was_behind_gets_later_uploads_and_partitions(live):
    live.write(TOPIC, "a")
    put_back = live.snapshot()
    assert live.command(f"topics alter {TOPIC} --partitions 2") == 0
    live.upload("b")
    live.upload("c", partition=1)
    put_back()

    live.recover()
    live.wait_for_search(partition=1)

    assert (live.read(TOPIC), live.read(TOPIC, 1), live.doubts()) == ("ab", "c", "")
    first, added = live.services.metadata.image.topic(TOPIC).partitions
    assert added.unclean_leader_epoch > first.unclean_leader_epoch > 0


def test_local_records_stay_although_a_wrong_lineage_names_later_uploads(live):
    live.write(TOPIC, "a")
    live.back_up()
    live.stop()
    live.start().upload("XYZ")
    wrong = (live.data / LINEAGE_FILE).read_bytes()
    live.restore().start().write(TOPIC, "b")

    live.recover(lambda data: (data / LINEAGE_FILE).write_bytes(wrong))

    assert live.read(TOPIC) == "ab"
    assert "after the end of its log" in live.doubts()


def test_health_fails_until_the_store_with_the_recorded_uploads_is_mounted(live):
    live.upload("ab")
    [folder] = (each for each in live.store.iterdir() if each.is_dir())

    live.recover(lambda _: folder.rename(live.directory / "unmounted"))
    assert "does not find the records" in live.doubts()
    assert live.start_offset(TOPIC) == 0, "consumers and queues wait"

    (live.directory / "unmounted").rename(folder)
    wait_until(lambda: not live.doubts())
    assert live.read(TOPIC) == "ab"


@pytest.mark.parametrize("offset", [1, 3])
def test_deleted_records_neither_return_nor_are_missed(live, offset):
    live.upload("ab")
    live.back_up()
    live.restore().start().upload("c")
    live.delete_before(TOPIC, offset)

    live.recover()

    assert (live.read(TOPIC), live.doubts()) == ("abc"[offset:], "")


def test_topic_whose_tiering_was_turned_off_stays_local(live):
    live.alter("remote.storage.enable=false --set remote.log.delete.on.disable=true")
    live.stop()
    shutil.rmtree(live.data / "metadata")

    assert recover_partitions(str(live.data)).tiered == []


def test_start_replaces_a_damaged_lineage(live):
    live.upload("ab")
    live.stop()
    damage_lineage(live.data)

    assert not live.start().recover().lineage_problem
    assert live.read(TOPIC) == "ab"


# --- without a lineage ------------------------------------------------------------------------------------------------


def test_offsets_return_if_only_one_cluster_has_uploaded_each(live):
    live.upload("a")
    live.back_up()
    live.restore().start().upload("b")

    assert "damaged" in live.recover(damage_lineage).lineage_problem
    assert (live.read(TOPIC), live.doubts()) == ("ab", "")


def test_second_recovery_names_remote_records_that_the_first_has_not_brought_back(live, message):
    live.upload("ab")
    live.stop()
    remove_lineage(live.data)
    [folder] = live.store.glob("*/0")

    for problem in ("has no file object-lineage", "no uploads are recorded for orders"):
        shutil.rmtree(live.data / "metadata")
        said = message("recover", "--data", live.data)
        assert problem in said
        assert f"in the folder {folder.relative_to(live.store)} " in said
        live.start().stop()


def test_later_uploads_replace_no_local_record(live):
    live.write(TOPIC, "a")
    drill(live, "XYZ")

    live.recover(remove_lineage)
    assert (live.read(TOPIC), live.command("cluster health")) == ("a", 1)

    live.upload("b")
    assert (live.read(TOPIC), live.doubts()) == ("ab", "")


@pytest.mark.parametrize(("remedy", "expected"), [("move the objects", "abcd"), ("delete the records", "d")])
def test_health_fails_while_two_clusters_have_uploaded_the_same_offsets(live, remedy, expected):
    live.upload("a")
    others = drill(live, "X")
    live.upload("b")

    live.recover(remove_lineage)
    assert "several clusters" in live.doubts()
    live.write(TOPIC, "c")

    if remedy == "move the objects":
        for path in others:
            path.rename(live.directory / path.name)
    else:
        assert live.command(f"records delete {TOPIC} --to-offset 3 --yes") == 0
    live.upload("d")
    assert (live.read(TOPIC), live.doubts()) == (expected, "")


def test_partitions_of_another_cluster_are_not_added(live):
    live.upload("a")
    live.back_up()
    with Tiered(live.directory.with_name("copy")).restore(as_new_cluster=True) as copy:
        assert copy.command(f"topics alter {TOPIC} --partitions 2") == 0
        copy.upload("X", partition=1)

    for mishap in (None, remove_lineage):
        live.recover(mishap)
        assert len(live.services.metadata.image.topic(TOPIC).partitions) == 1
        assert ("more partitions" in live.doubts()) == bool(mishap)
