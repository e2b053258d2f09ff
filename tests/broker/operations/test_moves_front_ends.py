"""Commands and the console plan moves alike. A throttle ends with its move, and leaves an operator's own one."""

import json
import os
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.toolchains.browser import Tab
from support.waiting import wait_until

from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.reassignments import controller_ends_throttles, reassign, running_moves
from millstream.broker.client.topics import delete_topic
from millstream.broker.config.move_throttles import THROTTLED_RATES, THROTTLED_REPLICAS
from millstream.broker.extensions.backup.restoring import with_replicas_on
from millstream.broker.extensions.console.cluster.moves_page import RunningMoves, moves_page
from millstream.broker.extensions.console.rendering.layout import read_only
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, decode_snapshot, encode_snapshot
from millstream.broker.operations.move_throttles import MoveThrottle, change_throttle, remove_throttles
from millstream.broker.operations.placement import Move, moves_to
from millstream.broker.tools.cli.app import run
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType

TOPIC, BROKER = ResourceType.TOPIC, ResourceType.BROKER
LIST, RATE = THROTTLED_REPLICAS[0], THROTTLED_RATES[0]


@contextmanager
def with_stopped_node(directory, settings=()):
    """Node 1, beside the stopped node 2. A move to node 2 runs until it is cancelled."""
    admin_port, port = free_ports(2)
    quorum = {"controller.quorum.voters": f"1@127.0.0.1:{port}", "controller.listener.names": "CONTROLLER"}
    first = ThreadNode(directory / "first", quorum | {"admin.port": str(admin_port), **dict(settings)})
    first.settings["listeners"] += f",CONTROLLER://127.0.0.1:{port}"
    first.second = ThreadNode(directory / "second", quorum | {"node.id": "2", "process.roles": "broker"})
    with first:
        with first.second:
            wait_until(lambda: first.client.brokers() == [1, 2])
            first.create("away", assignment=[[2]])
        wait_until(lambda: first.client.brokers() == [1])
        first.create("orders", assignment=[[1], [1]])
        first.console = ConsoleClient(f"http://127.0.0.1:{admin_port}")
        yield first


@pytest.fixture(scope="module")
def shared_node(tmp_path_factory):
    with with_stopped_node(tmp_path_factory.mktemp("nodes")) as node:
        yield node


@pytest.fixture
def node(shared_node):
    yield shared_node
    if moving := running_moves(shared_node.client):
        reassign(shared_node.client, dict.fromkeys(moving))
    remove_throttles(shared_node.client, throttles(shared_node))
    assert not shared_node.services.metadata.image.move_throttles


@pytest.fixture
def file(tmp_path):
    """Moves away-0 to node 1, which cannot copy it."""
    file = tmp_path / "plan.json"
    file.write_text(json.dumps({"version": 1, "partitions": [{"topic": "away", "partition": 0, "replicas": [1]}]}))
    return str(file)


@pytest.fixture
def apply_file(node, message, file):
    return lambda command, *words: message("partitions", command, file, *words, "-b", node.bootstrap)


@pytest.fixture(params=["command", "console", "console, later"])
def start(request, node, apply_file):
    def call(throttle):
        if request.param == "command":
            apply_file("apply", "--throttle", str(throttle))
        elif request.param == "console":
            node.console.change("/moves", replicas=json.dumps({"away": {0: [1]}}), throttle=throttle)
        else:
            node.console.change("/moves", replicas=json.dumps({"away": {0: [1]}}))
            node.console.change("/moves/limit", throttle=throttle)

    return call


def throttles(node):
    return throttles_in(node.services.metadata.image)


def throttles_in(image):
    configs = image.configs
    return {(*each, key): value for each in configs for key, value in configs[each].items() if "throttled" in key}


def set_own(node, values):
    for (kind, name, key), value in values.items():
        alter_configs(node.client, kind, name, Alterations(set={key: value}), validate_only=False)
    return values


OWN = {(TOPIC, "away", LIST): "0:7", (TOPIC, "orders", LIST): "*", (BROKER, "1", RATE): "77"}


@pytest.mark.parametrize("end", ["another tool", "cancel", "without a limit"])
def test_own_throttle_returns_after_a_move_whose_speed_was_changed(node, start, message, end):
    set_own(node, OWN)
    start(1000)
    assert (throttles(node)[TOPIC, "away", LIST], throttles(node)[BROKER, "1", RATE]) == ("0:7,0:2", "1000")
    change_throttle(node.client, 2000)
    assert node.console.view("/moves")["throttle"] == 2000

    if end == "another tool":
        reassign(node.client, {("away", 0): None})
    elif end == "cancel":
        message("partitions", "cancel", "-b", node.bootstrap)
    else:
        node.console.change("/moves/limit")

    assert throttles(node) == OWN


def test_commands_name_a_throttle_of_no_move_and_leave_it(node, message, apply_file):
    set_own(node, OWN)

    said = [message("partitions", command, "-b", node.bootstrap) for command in ("progress", "cancel")]

    assert all("throttle of node 1, topic away, topic orders stays" in each for each in [*said, apply_file("status")])
    assert throttles(node) == OWN


def test_console_removes_a_throttle_of_no_move_only_after_a_confirmation(node):
    set_own(node, OWN)
    assert "not known to be a move's" in node.console.warnings("/moves/limit")

    shown = node.console.submit("/moves/limit")

    assert ("may be an operator's own" in shown.text, throttles(node)) == (True, OWN)
    assert (shown.confirm(), throttles(node)) == (CHANGED, {})


def test_throttle_of_kafkas_tool_stays_until_that_tool_removes_all(node, message, file):
    tool = ("kafka-reassign-partitions", "--bootstrap-server", node.bootstrap, "--reassignment-json-file", file)
    set_own(node, OWN)
    message(*tool, "--execute", "--throttle", "1000")
    reassign(node.client, {("away", 0): None})
    message(*tool, "--verify", "--preserve-throttles")
    assert throttles(node)[BROKER, "1", RATE] == "1000"

    message(*tool, "--verify")

    assert throttles(node) == {}


def test_what_an_operator_sets_during_a_move_stays(node):
    reassign(node.client, {("away", 0): [1]}, throttle=1000)
    set_own(node, {(TOPIC, "away", LIST): "0:2,0:7", (BROKER, "1", RATE): "77"})

    reassign(node.client, {("away", 0): None})

    assert throttles(node) == {(TOPIC, "away", LIST): "0:7", (BROKER, "1", RATE): "77"}


def test_throttle_lasts_until_the_last_move_is_cancelled_or_its_topic_deleted(node):
    node.create("doomed", assignment=[[1]])
    reassign(node.client, {("orders", 0): [2], ("orders", 1): [2], ("doomed", 0): [2]}, throttle=1000)
    throttled = []

    for index in (0, 1):
        reassign(node.client, {("orders", index): None})
        throttled.append({name for _, name, _ in throttles(node)})
    delete_topic(node.client, "doomed")

    assert throttled == [{"1", "2", "doomed", "orders"}, {"1", "2", "doomed"}]
    assert throttles(node) == {}


def test_move_that_is_refused_or_needs_no_copy_leaves_no_throttle(node):
    with pytest.raises(KafkaError, match="not registered"):
        reassign(node.client, {("orders", 0): [9], ("orders", 1): [1]}, throttle=1000)

    assert throttles(node) == {}
    assert "nothing to limit" in node.console.refusal("/moves/limit", {"throttle": 1000})[1]


def test_snapshot_keeps_which_throttle_belongs_to_a_move(node):
    set_own(node, OWN)
    reassign(node.client, {("away", 0): [1]}, throttle=1000)
    image, delta = node.services.metadata.image, MetadataDelta(EMPTY_IMAGE)

    delta.replay_all(decode_snapshot(encode_snapshot(image))[1])

    assert delta.complete(1).move_throttles == image.move_throttles
    assert image.move_throttles[BROKER, "1", RATE] == ("1000", "77")


def test_new_cluster_from_a_backup_has_no_throttle_of_a_move(node):
    set_own(node, OWN)
    reassign(node.client, {("away", 0): [1]}, throttle=1000)

    restored = with_replicas_on([1], "new", node.services.metadata.image)

    assert (throttles_in(restored), restored.move_throttles) == (OWN, {})


def ignore_throttle_tag(monkeypatch):
    """The node then answers like Apache Kafka, whose controller ends no throttle."""
    monkeypatch.setattr("millstream.broker.handlers.list_partition_reassignments.THROTTLE_TAG", -1)


@pytest.mark.parametrize("own", [{}, {(TOPIC, "orders", LIST): "*", (TOPIC, "away", LIST): "10:7"}])
def test_status_ends_the_throttle_of_its_file_if_no_controller_does(node, apply_file, monkeypatch, own):
    ignore_throttle_tag(monkeypatch)
    set_own(node, own)
    assert "partitions status" in apply_file("apply", "--throttle", "1000")
    during = throttles(node)
    apply_file("status")
    reassign(node.client, {("away", 0): None})
    apply_file("status", "--preserve-throttles")
    assert throttles(node) == during != own

    assert "stays" not in apply_file("status")

    rates = {(BROKER, "1", key): "1000" for key in THROTTLED_RATES}
    assert throttles(node) == (own | rates if own else {})


def test_status_leaves_the_throttle_of_other_partitions(node, apply_file, monkeypatch):
    ignore_throttle_tag(monkeypatch)
    own = set_own(node, {(BROKER, "1", RATE): "77", (TOPIC, "orders", LIST): "0:1"})

    apply_file("status")

    assert throttles(node) == own


def test_size_that_no_node_reports_is_unknown_and_not_zero(node, message):
    move = ["partitions", "move", "away", "--to", "1", "-b", node.bootstrap]

    text, preview = message(*move), json.loads(message(*move, "--json").splitlines()[0])

    assert "To copy an unknown number of bytes" in text
    assert (preview["bytes"], [each["bytes"] for each in preview["partitions"]]) == (None, [None])


def test_drain_names_a_partition_without_a_leader_and_leaves_it_out(node, message, capfd):
    drain = ["partitions", "drain", "2", "-b", node.bootstrap]
    view, page = node.console.view("/moves/plan?drain=2"), text_of(node.console.page("/moves/plan?drain=2"))

    assert (view["moves"], view["left_out"]) == ([], [["away", 0]])
    assert all("leaves out away-0" in text and "there already" not in text for text in (page, message(*drain)))
    assert run([*drain, "--execute", "--throttle", "1000"]) == 1
    assert "node 2 still has away-0" in capfd.readouterr().err
    assert (running_moves(node.client), throttles(node)) == ({}, {})


def test_named_partition_without_a_leader_is_planned_with_a_note(node, message):
    page = text_of(node.console.page("/moves/plan?topic=away"))

    for text in (page, message("partitions", "move", "away", "--to", "1", "-b", node.bootstrap)):
        assert "nothing can be copied from away-0. These moves wait" in text


@pytest.mark.parametrize(
    ("query", "mistake"), [("topic=orders&replicas=0", "at least 1 replica"), ("drain=9", "there is no node 9")]
)
def test_preview_names_a_mistake(node, query, mistake):
    status, reason = node.console.refusal(f"/moves/plan?{query}")

    assert (status, mistake in reason) == (400, True)


def test_old_preview_of_the_move_that_runs_loses_no_replica(node):
    preview = node.console.preview("/moves/plan?topic=away")
    reassign(node.client, {("away", 0): [1]}, throttle=1000)

    assert preview.confirm() == CHANGED

    assert (running_moves(node.client), node.console.view("/moves")["throttle"]) == ({("away", 0): [1]}, 1000)


def test_move_that_replaces_a_running_one_is_shown_with_its_speed(node):
    reassign(node.client, {("orders", 0): [2]})

    back = node.console.submit("/moves", replicas=json.dumps({"orders": {0: [1]}}))
    other = node.console.submit("/moves", replicas=json.dumps({"orders": {0: [1, 2]}}), throttle=5000)

    assert all("replaces the running moves of orders-0" in shown.text for shown in (back, other))
    assert ("loses" in back.text, "Each node copies up to 5.0 KB per second" in other.text) == (False, True)


def test_dry_run_of_an_unregistration_names_the_loss_and_keeps_the_node(node, message):
    assert "only replica of away-0" in message("cluster", "unregister", "2", "--dry-run", "-b", node.bootstrap)

    assert 2 in node.services.metadata.image.brokers


def test_move_without_a_new_replica_copies_nothing_whatever_its_size():
    [move] = moves_to({("away", 0): [2]}, {("away", 0): [2, 3]}, {})

    assert move.bytes == 0


def test_plan_may_come_from_a_pipe(node, message, file):
    reading, writing = os.pipe()
    os.write(writing, Path(file).read_bytes())
    os.close(writing)

    with open(reading):
        message("partitions", "apply", f"/dev/fd/{reading}", "-b", node.bootstrap)

    assert list(running_moves(node.client)) == [("away", 0)]


def test_page_refreshes_its_throttle_and_offers_to_drain_a_stopped_node(node):
    reassign(node.client, {("away", 0): [1]}, throttle=1000)

    live = text_of(node.console.page("/moves").partition('id="live"')[2])

    assert "Each node copies up to 1.0 KB per second" in live
    assert "Node 2 (not available)" in live


def test_reader_sees_the_throttle():
    page = read_only(moves_page(RunningMoves([], 0, [1], 1000, [])))

    assert ("limited to 1.0 KB per second" in page, "Remove the limit" in page) == (True, False)


@pytest.mark.exhaustive
def test_throttle_ends_when_a_move_completes_after_a_restart(tmp_path):
    with with_stopped_node(tmp_path) as node:
        own = set_own(node, OWN)
        node.console.change("/moves", replicas=json.dumps({"orders": {0: [2]}}), throttle=1000)
        node.stop()
        node.start()
        assert throttles(node)[BROKER, "1", RATE] == "1000"

        with node.second:
            wait_until(lambda: not running_moves(node.client))

        assert throttles(node) == own


@pytest.mark.exhaustive
def test_without_the_controller_only_who_has_set_a_throttle_ends_it(tmp_path, monkeypatch, message):
    ignore_throttle_tag(monkeypatch)
    with with_stopped_node(tmp_path) as node:
        own, throttle = set_own(node, OWN), MoveThrottle()
        assert not controller_ends_throttles(node.client)

        throttle.start(node.client, [Move("away", 0, [2], [1])], 1000)
        assert "stays" in message("partitions", "cancel", "-b", node.bootstrap)
        assert throttles(node)[TOPIC, "away", LIST] == "0:7,0:2"
        throttle.end(node.client)
        assert throttles(node) == own


@pytest.mark.toolchain
def test_open_page_follows_the_moves_and_keeps_a_chosen_speed(node):
    with closing(Tab()) as tab:
        tab.open(f"{node.console.url}/moves")
        reassign(node.client, {("away", 0): [1]}, throttle=1000)
        tab.see("Each node copies up to 1.0 KB per second")

        tab.choose("[name=throttle]", "5000000")
        tab.see("These numbers stand still")
        tab.go("Set")
        tab.see("Each node copies up to 5.0 MB per second")

        reassign(node.client, {("away", 0): None})
        tab.see("No partition is moving")
        assert tab.texts("[name=throttle]") == []
