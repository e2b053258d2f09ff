"""While a node is away, the console drops no replica unasked, and reports the part of a change that has failed."""

import json
import re

import pytest
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets, end_offsets
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.extensions.console.cluster.move_progress import Remainder

CANCELLED = json.dumps({"split": {1: None}})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Node 1. Node 2 has stopped, with the only replica of split-1 and with one of shared-0."""
    admin_port, port = free_ports(2)
    quorum = {"controller.quorum.voters": f"1@127.0.0.1:{port}", "controller.listener.names": "CONTROLLER"}
    own = {
        "admin.port": str(admin_port),
        "offsets.topic.replication.factor": "1",
        "share.coordinator.state.topic.replication.factor": "1",
        "min.insync.replicas": "1",
    }
    first = ThreadNode(tmp_path_factory.mktemp("first"), quorum | own)
    first.settings["listeners"] += f",CONTROLLER://127.0.0.1:{port}"
    with first:
        with ThreadNode(tmp_path_factory.mktemp("second"), quorum | {"node.id": "2", "process.roles": "broker"}):
            wait_until(lambda: first.client.brokers() == [1, 2])
            first.create("split", "ab", assignment=[[1], [2]])
            first.create("shared", assignment=[[1, 2]])
            first.create("away", "abc", assignment=[[2]])
        wait_until(lambda: first.client.brokers() == [1])
        yield first


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


def replicas(node, topic):
    return list(node.client.topics([topic])[0].partitions[0].replica_nodes)


def test_deletion_names_the_partition_that_it_has_not_reached(node, console):
    assert not console.view("/topics/split/deletion")["is_everything"]

    refusal = console.refusal("/topics/split/deletion", {"offsets": '{"0": 1, "1": 0}', "confirm": "split"})

    done = "Deleted the messages of 1 offset in 1 partition."
    assert (refusal, node.read("split")) == ((400, f"Without a leader: partition 1. {done}"), "b")


def test_deletion_names_the_topic_that_refuses_it(node, console):
    internal = "__consumer_offsets"
    commit_offsets(node.client, "readers", {("split", 0): 1})
    console.change(f"/topics/{internal}/settings", name="cleanup.policy", value="compact,delete")

    ends = end_offsets(node.client, [(internal, index) for index in node.client.partitions(internal)])
    offsets = json.dumps({index: end for (_, index), end in ends.items()})

    _, reason = console.refusal(f"/topics/{internal}/deletion", {"offsets": offsets, "confirm": internal})

    assert f"{internal} is an internal topic" in reason


def test_move_drops_a_replica_only_when_the_number_may_change(node, console):
    fewer = json.dumps({"shared": {0: [1]}})
    assert "replication factor" in console.refusal("/moves", {"replicas": fewer, "keep_number": "true"})[1]
    assert replicas(node, "shared") == [1, 2]

    console.change("/moves", replicas=fewer, keep_number="false")

    wait_until(lambda: replicas(node, "shared") == [1])


def test_preview_keeps_the_number_of_replicas_and_waits_for_running_moves(console):
    preview = "/moves/plan?topic=split"
    assert 'name="keep_number"' in console.page(preview)

    _, reason = console.refusal("/moves", {"replicas": json.dumps({"split": {1: [1], 9: [1]}})})

    assert "1 of the 2 changes" in reason
    assert console.refusal(preview)[0] == 409
    console.change("/moves", replicas=CANCELLED)


def test_move_without_its_source_is_stalled(console):
    console.change("/moves", replicas=json.dumps({"split": {1: [1]}}))

    [move], page = console.view("/moves")["moving"], console.page("/moves")
    console.change("/moves", replicas=CANCELLED)

    assert (move["bytes"], move["copied_bytes"], move["seconds_left"]) == (None, None, None)
    assert "unknown stalled The partition has no leader" in text_of(page)


def test_time_left_follows_from_the_speed_and_only_a_standstill_is_stalled():
    remainder = Remainder(0)

    readings = [remainder.add(*each) for each in [(0, 1000), (10, 900), (35, 899), (60, 899), (65, 899)]]

    assert readings[:2] == [(None, ""), (90, "")]
    assert [stalled for _, stalled in readings[2:]] == ["", "", "It has come no nearer to its end for 30 s."]


def test_partition_without_a_leader_counts_as_unknown_and_not_as_zero(node, console):
    commit_offsets(node.client, "behind", {("away", 0): 0})
    commit_offsets(node.client, "partly", {("away", 0): 0, ("split", 0): 1})
    set_start_offsets(node.client, "workers", {("away", 0): 0})

    groups, overview = text_of(console.page("/groups")), text_of(console.page("/"))

    assert "behind Empty 0 unknown unknown" in groups
    assert "partly Empty 0 at least 1 unknown" in groups
    assert console.view("/groups/behind")["lag"] is None
    assert "Waiting unknown" in text_of(console.page("/groups/workers/queue"))
    assert re.search("Offsets at least .* Size at least .* behind 0 unknown", overview)
    assert "`" not in overview
    wait_until(lambda: "<code>millstream" in console.page("/"))


def test_page_that_lacks_a_partition_is_not_downloaded(console):
    status, reason = console.refusal("/topics/split/download?count=5&committed=true")

    assert (status, reason.partition(".")[0]) == (503, "messages would be missing in the file")
    assert json.loads(console.page("/topics/split/download?count=1&partition=0"))["value"] == "b"


def test_effect_on_a_partition_without_a_leader_is_unknown_and_not_none(node, console):
    commit_offsets(node.client, "stuck", {("away", 0): 0})
    shorter = {"name": "retention.ms", "value": "1"}

    assert "How many messages away loses is unknown" in console.submit("/topics/away/settings", **shorter).text
    assert "The loss in 1 more partition is unknown" in console.submit("/topics/split/settings", **shorter).text
    assert "in the part that could be read" in console.preview("/topics/away/deletion").text
    reset = console.preview("/groups/stuck/reset?to=latest")
    assert "No offset can be changed. Without a leader" in reset.text
    assert "<form" not in reset.html


def test_page_resets_no_offset_whose_effect_it_cannot_show(node, console):
    before = {("split", 0): 0, ("split", 1): 0}
    commit_offsets(node.client, "halves", before)
    # The form of a preview from the time when both partitions had leaders.
    form = {"shown": "", "offsets": json.dumps({"split": {0: 2, 1: 2}})}

    status, reason = console.refusal("/groups/halves/offsets", form)

    assert (status, committed_offsets(node.client, "halves")) == (503, before)
    assert reason.endswith("is unknown. Without a leader: split-1.")
    assert console.preview("/groups/halves/reset?to=latest").confirm() == CHANGED
    assert committed_offsets(node.client, "halves") == before | {("split", 0): 2}
