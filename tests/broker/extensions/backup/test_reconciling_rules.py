"""Transactions and groups after a restore of partitions that were copied at different moments."""

import time
from types import SimpleNamespace

import pytest
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.client.offsets import CommittedOffset, commit_offsets, committed_offsets
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.client.transactional_producer import TransactionalProducer
from millstream.broker.extensions.backup import create_backup, restore_backup
from millstream.broker.extensions.backup.reconciling import Moment, reconcile
from millstream.broker.extensions.backup.restored_logs import RestoredLogs
from millstream.broker.metadata_log import read_metadata
from millstream.wal import OsFilesystem

ORDERS = ("orders", 0)


def next_millisecond():
    """A time after all that the node has written, and not after what it writes next."""
    next_ms = time.time_ns() // 1_000_000 + 1
    wait_until(lambda: time.time_ns() // 1_000_000 >= next_ms)
    return next_ms


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    """Three topics have the committed record `a`, and `b` in a transaction that is open at `moment_ms`."""
    with ThreadNode(tmp_path_factory.mktemp("original")) as node:
        node.create("orders", "abc")
        for offset in (1, 2, 3):
            commit_offsets(node.client, f"at-{offset}", {ORDERS: offset})
            set_start_offsets(node.client, f"jobs-{offset}", {ORDERS: offset})
        TransactionalProducer(node.client, "other").commit_with_offsets("atomic", {ORDERS: CommittedOffset(3)})
        producers = {}
        for topic in ("committed", "aborted", "open"):
            node.create(topic)
            producers[topic] = node.begin(topic, "a")
            node.commit(topic, producers[topic])
            node.begin(topic, "b", producers[topic])
        moment_ms = next_millisecond()
        node.write("orders", "d", timestamp=moment_ms)
        node.commit("committed", producers["committed"])
        node.abort("aborted")
        create_backup(str(node.data), str(node.directory / "backup"))
    return SimpleNamespace(path=str(node.directory / "backup"), moment_ms=moment_ms)


def restore(backup, directory, ends, moment=None):
    """As if some topics had been copied earlier, when they had these `ends`. Returns what was reconciled."""
    data = str(directory / "data")
    restore_backup(backup.path, data)
    image = read_metadata(OsFilesystem(), f"{data}/metadata")
    logs = RestoredLogs({1: data}, image, 0)
    for topic, end in ends.items():
        logs.of_topic(topic)[0].truncate_to(end)
    logs.save()
    return reconcile({1: data}, f"{data}/metadata", image, moment, outdated=[f"{topic}-0" for topic in ends])


def test_only_groups_beyond_the_end_are_rewound(backup, tmp_path):
    assert restore(backup, tmp_path, {"orders": 2}).groups == ["at-3", "atomic", "jobs-3"]

    with ThreadNode(tmp_path) as node:
        assert [committed_offsets(node.client, f"at-{each}")[ORDERS] for each in (1, 2, 3)] == [1, 2, 2]
        assert [share_offsets(node.client, f"jobs-{each}")[ORDERS].start for each in (1, 2, 3)] == [1, 2, 2]


def test_transaction_ends_as_its_coordinator_has_decided_or_else_is_aborted(backup, tmp_path):
    assert restore(backup, tmp_path, {"committed": 3, "aborted": 3}).transactions.fenced == ["open"]

    with ThreadNode(tmp_path) as node:
        for topic, letters in {"committed": "abc", "aborted": "ac", "open": "ac"}.items():
            node.write(topic, "c")
            assert node.read(topic) == letters


def test_first_transaction_of_a_partition_gets_the_first_decision(backup, tmp_path):
    assert restore(backup, tmp_path, {"aborted": 1}).transactions.committed == ["aborted-0"]


def test_transactions_are_open_again_at_the_common_moment_and_other_records_stay(backup, tmp_path):
    reconciled = restore(backup, tmp_path, {}, Moment(backup.moment_ms, {}))

    assert sorted(reconciled.cut) == ["__transaction_state-0", "aborted-0", "committed-0"]
    assert reconciled.transactions.committed == reconciled.transactions.aborted == []
    with ThreadNode(tmp_path) as node:
        assert (node.read("committed"), node.read("orders")) == ("a", "abcd")


def test_copied_segments_are_not_cut_and_their_epoch_fences_the_producer(backup, tmp_path):
    reconciled = restore(backup, tmp_path, {}, Moment(backup.moment_ms, {(1, "aborted-0"): 4}))

    assert "aborted-0" not in reconciled.cut
    assert reconciled.transactions.fenced == ["aborted"]


def test_nothing_is_reconciled_while_a_partition_cannot_be_opened(backup, tmp_path):
    restore_backup(backup.path, str(tmp_path))
    (tmp_path / "orders-0/partition.metadata").write_text("damaged")
    metadata = str(tmp_path / "metadata")

    reconciled = reconcile({1: str(tmp_path)}, metadata, read_metadata(OsFilesystem(), metadata), None, ())

    assert (reconciled.offline, reconciled.groups) == (["orders-0"], [])
