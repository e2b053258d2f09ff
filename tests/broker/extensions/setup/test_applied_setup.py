"""Which entries of a set-up file a start applies."""

from dataclasses import replace

import msgspec
import pytest

from millstream.broker.client.users import ITERATIONS_DEFAULT
from millstream.broker.config import BrokerConfig
from millstream.broker.controller.applied_setups import decide_node_file
from millstream.broker.extensions.setup.applied_setup import FILE_NAME, AppliedSetup
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, PublishedSettings
from millstream.broker.metadata.applied_setups import AppliedSetups, key_digest
from millstream.broker.metadata.node_settings import settings_record
from millstream.broker.metadata.rebuilt import rebuilt_record
from millstream.broker.metadata.records import RESOURCE_TOPIC, ClusterIdRecord, ConfigRecord, TopicRecord
from millstream.broker.setup import Setup, read_setup
from millstream.broker.setup.entries import entries_of
from millstream.wal import OsFilesystem, write_checked

FILE = """\
topics:
  orders: {partitions: 3, settings: {retention.ms: 1000, segment.ms: 5}, records: orders.txt}
  prices: {settings: {cleanup.policy: compact}}
groups:
  billing: {settings: {share.delivery.count.limit: 3}}
schemas:
  id: id.avsc
  orders-value: {file: other.avsc, compatibility: full, references: {Id: id}}
  other-value: other.avsc
users:
  alice: {password: first-secret}
acls:
  - {allow: "User:alice", operations: read, topics: orders}
quotas:
  - {user: alice, producer_byte_rate: 5, consumer_byte_rate: 6}
"""


def image(*, topics=("orders", "prices"), settings=None, with_file=(), path="", cluster_id="first", more=()):
    """`settings` are those of orders. The nodes `with_file` have published that they have the file at `path`."""
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(
        [
            ClusterIdRecord(cluster_id),
            *(TopicRecord(name, name.encode().ljust(16)) for name in topics),
            *(ConfigRecord(RESOURCE_TOPIC, "orders", *each) for each in (settings or {}).items()),
            *(settings_record(each, PublishedSettings(True, True, {"setup.file": path})) for each in with_file),
            *more,
        ]
    )
    return delta.complete(1)


@pytest.fixture
def path(tmp_path):
    for name, text in {"orders.txt": "1", "id.avsc": '"int"', "other.avsc": '"long"'}.items():
        (tmp_path / name).write_text(text)
    return tmp_path / "setup.yaml"


class NotingCluster:
    """Answers AppliedSetup with the controller's decisions. Without a salt, it is a controller below level 36."""

    def __init__(self):
        self.noted = AppliedSetups(b"salt")

    def send_to_any(self, request, kind):
        if request.node_id >= 0:
            entries = {key_digest(entry.key): entry.digest for entry in request.entries}
            for record in decide_node_file(self.noted, request.node_id, entries):
                self.noted = self.noted.after(record)
        return kind(salt=self.noted.salt)


@pytest.fixture
def cluster():
    return NotingCluster()


@pytest.fixture
def start(path, cluster):
    """Returns what a start applies."""

    def call(text=FILE, now=None, former=None, *, is_completed=True, without_records=()):
        path.write_text(text)
        now = replace(now or image(settings={"retention.ms": "1000"}), applied_setups=cluster.noted)
        config = BrokerConfig.from_properties({"log.dirs": str(path.parent), "setup.file": str(path), "node.id": "1"})
        applied = AppliedSetup(read_setup(path), cluster, OsFilesystem(), config, former=former or now, image=now)
        if is_completed:
            applied.store(cluster, without_records=without_records)
        return applied.changes(now)

    return call


def names(setup):
    """The entries of a set-up, in short."""
    found = {*setup.users, *(acl.operation.name for acl in setup.acls), *setup.topics, *setup.groups, *setup.schemas}
    found |= {key for each in (*setup.topics.values(), *setup.groups.values()) for key in each.settings}
    found |= {key for each in setup.topics.values() for key in ("partitions", "records") if getattr(each, key)}
    found |= {"compatibility" for each in setup.schemas.values() if each.compatibility}
    return found | {key for quota in setup.quotas.values() for key in quota.values}


def test_new_file_is_applied_whole_and_an_unchanged_one_not_at_all(start, path):
    assert start() == read_setup(path)
    assert start(f"# another layout\n{FILE}", image(topics=())) == Setup()


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("retention.ms: 1000", "retention.ms: 500", {"orders", "retention.ms"}),
        ("partitions: 3", "partitions: 4", {"orders", "partitions"}),
        ("topics:\n", "topics:\n  new:\n", {"new"}),
        ("limit: 3", "limit: 4", {"billing", "share.delivery.count.limit"}),
        ("full", "none", {"orders-value", "compatibility", "id"}),
        ("id: id.avsc", "id: other.avsc", {"id", "orders-value"}),
        ("first-secret", "second-secret", {"alice"}),
        ("operations: read", "operations: [read, write]", {"WRITE"}),
        ("rate: 5", "rate: 7", {"producer_byte_rate"}),
        ("records: orders.txt", "records: id.avsc", {"orders", "records", "orders-value", "id"}),
    ],
)
def test_only_a_changed_entry_is_applied_and_so_is_its_return(start, old, new, expected):
    start()
    assert names(start(FILE.replace(old, new))) == expected
    assert names(start()) <= expected


def test_changed_schema_comes_with_all_that_the_versions_of_its_references_refer_to(start):
    text = """schemas:
      order: {file: %s, references: {Price: {subject: price, version: 1}}}
      price: {file: other.avsc, earlier_versions: [id.avsc], references: {Unit: {subject: unit, version: 1}}}
      unit: {file: other.avsc, earlier_versions: [id.avsc]}
      unrelated: id.avsc
    """
    start(text % "id.avsc")

    changes = start(text % "other.avsc")

    assert names(changes) == {"order", "price", "price, version 1", "unit", "unit, version 1"}


def test_deleted_topic_returns_whole_when_one_of_its_entries_changes(start, path):
    start()
    changes = start(FILE.replace("segment.ms: 5", "segment.ms: 6"), image(topics=()))
    assert changes.topics == {"orders": read_setup(path).topics["orders"]}


def test_next_start_completes_what_a_start_has_left(start, path):
    start(now=image(topics=()), former=EMPTY_IMAGE, is_completed=False)
    assert start(now=image(with_file=[1], path=str(path)), without_records=["orders"]) == read_setup(path)
    assert names(start()) == {"orders", "records", "orders-value", "id"}


@pytest.mark.parametrize("has_had", ["nothing", "an earlier release", "a damaged record"])
def test_node_without_a_record_only_creates_what_is_missing(start, path, has_had):
    now = image(topics=["orders"], with_file=[1], path=str(path))
    if has_had == "a damaged record":
        (path.parent / FILE_NAME).write_bytes(b"damaged")

    first = start(now=now, former=EMPTY_IMAGE if has_had == "nothing" else now)

    assert names(first) == {"prices", "cleanup.policy", "orders", "records", "id", "orders-value", "other-value"}
    assert names(start(FILE.replace("first-secret", "second-secret"))) == {"alice"}


@pytest.fixture
def file_of_level_35(path):
    path.write_text(FILE)
    entries = list(entries_of(read_setup(path), b"own", ITERATIONS_DEFAULT))
    stored = msgspec.json.encode({"cluster_id": "first", "salt": b"own", "entries": entries})
    write_checked(OsFilesystem(), str(path.parent / FILE_NAME), stored)
    return path.parent / FILE_NAME


@pytest.mark.parametrize("cluster_id", ["first", "restored"])
def test_entries_of_level_35_move_into_the_cluster(start, file_of_level_35, cluster_id):
    changed = FILE.replace("first-secret", "second-secret")

    assert names(start(changed, image(cluster_id=cluster_id))) == {"alice"}

    assert not file_of_level_35.exists()
    assert start(changed) == Setup()


def test_entries_of_level_35_stay_in_their_file_until_the_level_is_raised(start, cluster, file_of_level_35):
    cluster.noted = AppliedSetups()

    assert start() == start() == Setup()

    assert file_of_level_35.exists()


def test_start_warns_only_until_the_level_is_raised(start, cluster, caplog):
    raised, cluster.noted = cluster.noted, AppliedSetups()

    start()

    assert "set-up file again: the active controller has not raised metadata.version to 36" in caplog.text
    cluster.noted = raised
    caplog.clear()
    start()
    assert not caplog.text


def test_recovered_cluster_gets_the_whole_file_despite_entries_of_level_35(start, file_of_level_35):
    recovered = image(cluster_id="third", settings={"retention.ms": "-1"}, more=[rebuilt_record("third")])

    assert {"alice", "READ", "segment.ms"} <= names(start(now=recovered))
