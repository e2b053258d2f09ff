"""`apply` and a node's start note in the cluster what they have applied, so that no start undoes a later change."""

import pytest
from support.mirrors import connected
from support.processes.broker_process import BrokerProcess
from support.processes.former_version import commit_of, former_version
from support.thread_node import ThreadNode, controller_and_brokers

from millstream.broker.client.users import describe_users
from millstream.broker.controller import applied_setups
from millstream.broker.controller.applied_setups import decide_applied
from millstream.broker.extensions.backup.restoring import with_replicas_on
from millstream.broker.extensions.setup.applied_setup import FILE_NAME
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, decode_snapshot, encode_snapshot
from millstream.broker.metadata.applied_setups import AppliedSetups, key_digest
from millstream.broker.metadata.records import AppliedEntriesRecord, UnregisterBrokerRecord
from millstream.broker.tools.cli.app import run

ORDERS = "topics: {orders: {settings: {segment.ms: %d}}}\n"
FIRST, SECOND, THIRD = (ORDERS % (each * 1_000_000) for each in (1, 2, 3))
INTERN = "users: {intern: {password: of-intern}}\n"


@pytest.fixture
def file(tmp_path):
    (tmp_path / "setup.yaml").write_text(FIRST)
    return tmp_path / "setup.yaml"


@pytest.fixture
def node(tmp_path, file):
    with ThreadNode(tmp_path / "node", {"setup.file": str(file)}) as node:
        node.set_up()
        yield node


def restart(node, file, text):
    file.write_text(text)
    node.stop()
    node.start().set_up()


def command(node, words):
    assert run([*words.split(), "-b", node.bootstrap]) == 0


def state(node):
    image = node.services.metadata.image
    return int(image.topic_configs("orders")["segment.ms"]) // 1_000_000, list(describe_users(node.client))


def test_restart_keeps_manual_changes_of_what_apply_has_applied(node, file, apply):
    apply(node, SECOND + INTERN)
    apply(node, "topics: {of-another-file: }")
    command(node, "users delete intern")
    command(node, "configs alter topic orders --set segment.ms=9000000")

    for text in (FIRST, SECOND + INTERN):  # the node's copy of the file is updated late
        restart(node, file, text)
        assert state(node) == (9, [])

    restart(node, file, SECOND + INTERN.replace("of-intern", "new"))
    assert state(node) == (9, ["intern"])


def test_restart_applies_an_entry_that_returns_to_the_file(node, file, apply):
    apply(node, SECOND)
    apply(node, THIRD)
    restart(node, file, SECOND + INTERN)
    assert state(node) == (2, ["intern"])
    command(node, "users delete intern")

    restart(node, file, FIRST)
    assert state(node) == (1, [])
    restart(node, file, FIRST + INTERN)
    assert state(node) == (1, ["intern"])


def test_dry_run_notes_nothing_and_a_second_apply_stores_nothing(node, file, apply):
    apply(node, SECOND, "--dry-run", code=3)
    restart(node, file, SECOND)
    assert state(node) == (2, [])

    before = node.services.metadata.image.applied_setups
    apply(node, SECOND)
    restart(node, file, SECOND)
    assert node.services.metadata.image.applied_setups == before


def test_snapshot_has_the_digests_and_no_password(node, apply):
    apply(node, INTERN)
    image = node.services.metadata.image
    snapshot, delta = encode_snapshot(image), MetadataDelta(EMPTY_IMAGE)

    delta.replay_all(decode_snapshot(snapshot)[1])

    assert delta.complete(1).applied_setups == image.applied_setups
    assert key_digest(["user", "intern"]) in image.applied_setups.latest
    assert b"of-intern" not in snapshot


def applied(stored, sender, names, value=b"old"):
    for record in decide_applied(stored, {name.encode(): value for name in names}, sender):
        stored = stored.after(record)
    return stored


def names_in(stored):
    return b"".join(sorted(stored.latest)).decode()


def test_cluster_forgets_its_oldest_entries_only_at_the_limit(monkeypatch):
    monkeypatch.setattr(applied_setups, "ENTRIES_MAX", 4)
    full = applied(AppliedSetups(b"salt"), "User:admin", "abcd")

    assert names_in(applied(full, "User:admin", "c", b"new")) == "abcd"
    assert names_in(applied(full, "User:admin", "ae")) == "acde"


@pytest.mark.parametrize("requests", [["uvwxyz"], "uvwxyz", ["uv", "wxyz"]], ids=str)
def test_user_with_many_entries_displaces_only_its_own(monkeypatch, requests):
    monkeypatch.setattr(applied_setups, "ENTRIES_MAX", 6)
    stored = applied(AppliedSetups(b"salt"), "User:admin", "ab")

    for names in requests:
        stored = applied(stored, "User:eve", names)

    assert names_in(stored) == "abwxyz"
    assert names_in(applied(stored, "User:admin", "c")) == "abcxyz"
    assert stored.senders.keys() == stored.latest.keys()


def test_file_of_an_unregistered_node_is_forgotten_but_not_applied_again(node):
    image = node.services.metadata.image
    [broker] = image.brokers.values()
    delta = MetadataDelta(image)

    delta.replay(AppliedEntriesRecord(broker.node_id, {b"only here": b"value"}))
    delta.replay(UnregisterBrokerRecord(broker.node_id, broker.broker_epoch))

    after = delta.complete(1).applied_setups
    assert (after.of_nodes, after.latest) == ({}, {b"only here": b"value", **image.applied_setups.latest})
    assert with_replicas_on([7], "clone", image).applied_setups == image.applied_setups


@pytest.mark.slow
def test_change_is_applied_once_by_all_brokers_and_not_by_a_new_one(tmp_path, file, apply):
    controller, first, second = controller_and_brokers(tmp_path)
    for broker in (first, second):
        broker.settings |= {"setup.file": str(file), "default.replication.factor": "1"}
    with controller, first:
        first.set_up()
        apply(first, FIRST + INTERN)
        command(first, "users delete intern")
        file.write_text(FIRST + INTERN)
        with second:
            second.set_up()
            assert state(second) == (1, [])

            restart(second, file, SECOND + INTERN)
            command(second, "configs alter topic orders --set segment.ms=9000000")
            restart(first, file, SECOND + INTERN)
            assert state(first) == (9, [])


@pytest.mark.slow
@pytest.mark.exhaustive
def test_entries_of_release_0_13_move_into_the_cluster(tmp_path, file, apply):
    def users():
        with connected(broker.bootstrap) as client:
            return list(describe_users(client))

    file.write_text(FIRST + INTERN)
    broker = BrokerProcess(tmp_path, {"setup.file": str(file)})
    broker.source = former_version(commit_of("0.13.0"), tmp_path / "former")
    with broker:
        assert apply(broker, FIRST).err == "Nothing to change.\n"
        command(broker, "users delete intern")
        broker.source = None
        file.write_text(FIRST + "users: {intern: {password: of-intern}, new: {password: of-new}}")
        for _ in range(2):
            broker.restart()
            assert users() == ["new"]
            assert not (broker.data_directory / FILE_NAME).exists()
