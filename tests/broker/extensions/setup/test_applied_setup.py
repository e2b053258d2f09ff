"""Which entries of a set-up file a start applies, while the cluster's level is too low to store them."""

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.setup.applied_setup import FILE_NAME, AppliedSetup
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, PublishedSettings
from millstream.broker.metadata.node_settings import settings_record
from millstream.broker.metadata.rebuilt import rebuilt_record
from millstream.broker.metadata.records import RESOURCE_TOPIC, ClusterIdRecord, ConfigRecord, TopicRecord
from millstream.broker.setup import Setup, read_setup
from millstream.wal import OsFilesystem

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


@pytest.fixture
def start(path):
    """Returns what a start applies."""

    def call(text=FILE, now=None, former=None, *, is_completed=True, without_records=()):
        path.write_text(text)
        now = now or image(settings={"retention.ms": "1000"})
        config = BrokerConfig.from_properties({"log.dirs": str(path.parent), "setup.file": str(path), "node.id": "1"})
        applied = AppliedSetup(read_setup(path), None, OsFilesystem(), config, former=former or now, image=now)
        if is_completed:
            applied.store(None, without_records=without_records)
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
    assert b"first-secret" not in (path.parent / FILE_NAME).read_bytes()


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


def test_restored_cluster_keeps_the_record_and_a_recovered_one_gets_the_file(start):
    start()
    assert start(now=image(cluster_id="restored")) == Setup()

    recovered = image(cluster_id="third", settings={"retention.ms": "-1"}, more=[rebuilt_record("third")])
    changes = names(start(now=recovered))

    assert {"alice", "READ", "segment.ms"} <= changes
