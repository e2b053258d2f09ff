"""What is wrong according to the metadata and the quorum."""

from dataclasses import replace
from types import MappingProxyType

import pytest

from millstream.broker.config.group_configs import PAUSE
from millstream.broker.event_loop.slices import finish
from millstream.broker.extensions.admin.safe_to_stop import nodes_that_stop_with, partitions_that_need, why_quorum_needs
from millstream.broker.health.cluster import PartitionRules, cluster_findings
from millstream.broker.health.findings import (
    HEALTH_TAG,
    Finding,
    Kind,
    findings_as_tags,
    findings_in,
    worst_first,
)
from millstream.broker.health.quorum import QuorumState, may_run_field, quorum_state, unreadable_field
from millstream.broker.metadata import (
    NO_LEADER,
    RESOURCE_GROUP,
    BrokerRegistration,
    MetadataImage,
    PartitionImage,
    TopicImage,
)
from millstream.protocol.messages.quorum import DescribeQuorumResponsePartitionData, ReplicaState

NOW_MS = 1_800_000_000_000
THREE = QuorumState(1, frozenset({1, 2, 3}), frozenset({1, 2, 3}))


def image(*partitions, fenced=(), nodes=(1, 2, 3), machines=MappingProxyType({})):
    """Of a topic `orders`. Each partition is (replicas, isr, leader). `machines` has those of some nodes."""
    found = tuple(PartitionImage(index, *partition) for index, partition in enumerate(partitions))
    brokers = {node: BrokerRegistration(node, {}, fenced=node in fenced, machine=machines.get(node)) for node in nodes}
    return MetadataImage(brokers=brokers, topics_by_name={"orders": TopicImage("orders", bytes(16), found)})


def found_in(metadata, quorum=THREE, **rules):
    return finish(cluster_findings(metadata, quorum, PartitionRules(lambda topic: 2, **rules)))


def texts(metadata, quorum=THREE, **rules):
    return [finding.text for finding in found_in(metadata, quorum, **rules)]


def quorum(voters, available):
    return QuorumState(min(available), frozenset(voters), frozenset(available))


def test_nothing_is_found_while_all_replicas_are_in_sync():
    assert found_in(image(((1, 2, 3), (1, 2, 3), 1), ((2,), (2,), 2))) == []


def test_partition_without_leader_names_the_awaited_node_and_the_command_that_accepts_the_loss():
    assert texts(image(((1, 2, 3), (2,), NO_LEADER), fenced=[2])) == [
        "Node 2 is not available. Start it. If it is gone for ever, add a node if too few are left for its replicas, "
        "move these with `millstream partitions drain 2 --execute`, and remove it "
        "from the cluster: millstream cluster unregister 2",
        "Without a leader until node 2 is back, so that clients cannot use them (1 partition): orders-0. Start node 2. "
        "If that is impossible, this elects a replica that may lack records: "
        "millstream partitions elect-leaders orders:0 --unclean",
    ]


def test_node_that_is_only_silent_is_not_to_be_started_or_removed():
    described = DescribeQuorumResponsePartitionData(leader_id=1, unknown_tagged_fields=may_run_field({2, 3}))
    seen = replace(quorum_state(described), voters=THREE.voters, available=frozenset({1, 3}))

    found = found_in(image(((2,), (2,), NO_LEADER), ((1, 2, 3), (1, 3), 1), ((1, 2), (1,), 1), fenced=[2]), seen)

    assert sum("its network" in each.advice for each in found) == 2
    assert not any(each.command or "start " in each.advice.lower() for each in found)


def test_no_unclean_election_is_offered_without_another_replica():
    (_, finding) = found_in(image(((2,), (2,), NO_LEADER), fenced=[2]))

    assert (finding.kind, finding.command, finding.node_id) == (Kind.PARTITIONS_OFFLINE, "", 2)


def test_no_unclean_election_is_offered_while_no_replica_runs():
    found = found_in(image(((1, 2, 3), (2,), NO_LEADER), fenced=[1, 2, 3], nodes=(1, 2, 3, 4)))

    (finding,) = (each for each in found if each.kind == Kind.PARTITIONS_OFFLINE)
    assert finding.advice == (
        "Start node 2. If that is impossible, start node 1 or 3, which may lack their newest records."
    )
    assert finding.command == ""


def test_no_unclean_election_is_offered_when_all_running_replicas_are_damaged():
    described = DescribeQuorumResponsePartitionData(
        leader_id=1, unknown_tagged_fields=unreadable_field([(bytes(16), 0)])
    )

    found = found_in(image(((1, 2, 3), (2,), NO_LEADER), fenced=[3]), quorum_state(described))

    (finding,) = (each for each in found if each.kind == Kind.PARTITIONS_OFFLINE)
    assert "damaged or incomplete on node 1 and 2" in finding.problem
    assert finding.advice.startswith("Start node 3, or stop one of the nodes with damaged files")
    assert finding.command == ""


def test_node_that_lost_the_records_of_a_partition_must_get_them_back():
    topic = TopicImage("orders", bytes(16), (PartitionImage(0, (1, 2), (2,), NO_LEADER, last_directory=b"old"),))
    brokers = {node: BrokerRegistration(node, {}, directory_id=b"new") for node in (1, 2)}

    (text,) = texts(MetadataImage(brokers=brokers, topics_by_name={"orders": topic}))

    assert "until node 2 has all their records again" in text


def test_command_accepts_the_loss_when_the_only_replica_lost_its_disk():
    """Nothing else would make the partition usable again."""
    topic = TopicImage("orders", bytes(16), (PartitionImage(0, (2,), (2,), NO_LEADER, last_directory=b"old"),))
    brokers = {2: BrokerRegistration(2, {}, directory_id=b"new")}

    (finding,) = found_in(MetadataImage(brokers=brokers, topics_by_name={"orders": topic}))

    assert finding.command == "millstream partitions elect-leaders orders:0 --unclean"


def test_each_partition_appears_once_under_its_worst_problem():
    found = found_in(image(((1, 2, 3), (1,), 1), ((1, 2, 3), (1, 2), 1), ((1, 2, 3), (1, 2, 3), 1)))

    assert {finding.kind: finding.partitions for finding in found} == {
        Kind.PARTITIONS_UNDER_MIN_ISR: ("orders-0",),
        Kind.PARTITIONS_UNDER_REPLICATED: ("orders-1",),
    }


def test_partitions_are_counted_but_not_named_if_the_reader_may_not_see_them():
    (finding,) = found_in(image(((1, 2, 3), (2,), NO_LEADER)), may_name=lambda topic: False)

    assert "(1 partition). Start node 2." in finding.text
    assert "orders" not in finding.text
    assert finding.command == "", "it would elect leaders of all partitions"


@pytest.mark.parametrize(
    ("state", "nodes", "reason"),
    [
        (quorum({1, 2, 3}, {1, 2}), 3, "only 2 of 3 are available"),
        (quorum({1, 2}, {1, 2}), 3, "there are only 2"),
        (quorum({1}, {1}), 3, "there is only one"),
    ],
)
def test_last_controllers_that_may_not_fail_are_named(state, nodes, reason):
    found = found_in(image(nodes=range(1, nodes + 1)), state)

    (finding,) = (each for each in found if each.kind == Kind.NO_SPARE_CONTROLLER)
    assert f"No controller may fail now, because {reason}." in finding.text


@pytest.mark.parametrize("state", [quorum({1, 2, 3}, {1, 2, 3}), quorum({1, 2, 3, 4, 5}, {1, 2, 3, 4})])
def test_quorum_with_a_spare_controller_survives_one_of_them(state):
    assert Kind.NO_SPARE_CONTROLLER not in [finding.kind for finding in found_in(image(), state)]
    assert why_quorum_needs({1}, state) == ""


def test_single_node_may_be_the_only_controller():
    assert found_in(image(nodes=[1]), quorum({1}, {1})) == []


def test_cluster_without_a_controller_is_a_finding():
    assert [finding.kind for finding in found_in(image(), None)] == [Kind.NO_CONTROLLER]


def test_only_voters_that_answer_and_keep_up_are_available():
    def voter(node, end, fetched_ms):
        return ReplicaState(replica_id=node, log_end_offset=end, last_fetch_timestamp=fetched_ms)

    voters = [voter(1, 5000, NOW_MS), voter(2, 4990, NOW_MS), voter(3, 5000, -1), voter(4, 10, NOW_MS)]
    described = DescribeQuorumResponsePartitionData(leader_id=1, high_watermark=5000, current_voters=voters)

    state = quorum_state(described)

    assert state == QuorumState(1, frozenset({1, 2, 3, 4}), frozenset({1, 2}))
    assert "1 of 4 controllers would be left" in why_quorum_needs({2}, state)
    assert "2 of 4 controllers would be left" in why_quorum_needs({3}, state), (
        "it does not answer, and still has a vote"
    )


@pytest.mark.parametrize("node", [1, 2])
def test_no_voter_may_stop_after_an_election_before_the_others_have_answered(node):
    assert why_quorum_needs({node}, quorum({1, 2}, {2})) != ""


def test_broker_without_a_vote_may_stop():
    assert why_quorum_needs({4}, quorum({1, 2, 3}, {1, 2})) == ""


def test_voters_of_brokers_that_send_no_times_count_as_available():
    voters = [ReplicaState(replica_id=node, log_end_offset=10, last_fetch_timestamp=-1) for node in (1, 2, 3)]
    described = DescribeQuorumResponsePartitionData(leader_id=1, high_watermark=10, current_voters=voters)

    assert quorum_state(described).available == {1, 2, 3}


@pytest.mark.parametrize(("isr", "needed"), [((1, 2, 3), 0), ((1, 2), 1), ((2, 3), 0)])
def test_partition_needs_a_node_without_which_too_few_replicas_are_in_sync(isr, needed):
    metadata = image(((1, 2, 3), isr, 2), ((1,), (1,), 1))

    assert finish(partitions_that_need({1}, metadata, lambda topic: 2)) == needed


def test_all_nodes_of_a_machine_stop_together():
    machines = {1: "a", 1001: "a", 2: "b", 1002: "b"}
    spread, together, third = ((1, 2), (1, 2), 1), ((1, 1001), (1, 1001), 1), ((1, 1001, 2), (1, 1001, 2), 1)
    metadata = image(spread, together, third, nodes=(1, 2, 3, 1001, 1002), machines=machines)

    stopping = nodes_that_stop_with(1001, metadata)

    assert stopping == {1, 1001}
    assert nodes_that_stop_with(3, metadata) == {3}
    assert why_quorum_needs(stopping, quorum({1, 2}, {1, 2})) != "", "node 1 stops as well"
    # One machine is left, and no partition can have more without this one.
    assert finish(partitions_that_need(stopping, metadata, lambda topic: 2)) == 0
    metadata = image(((1, 1001, 2, 3), (1, 1001, 2), 1), nodes=(1, 2, 3, 1001), machines=machines)
    assert finish(partitions_that_need(stopping, metadata, lambda topic: 2)) == 1


def test_nothing_is_wrong_with_several_nodes_on_one_machine():
    machines = {1: "a", 1001: "a"}
    metadata = image(((1, 1001), (1, 1001), 1), ((1001,), (1001,), 1001), nodes=(1, 1001), machines=machines)

    assert found_in(metadata, quorum({1}, {1})) == []


def test_replicas_on_one_machine_count_as_one_for_the_minimum():
    machines = {1: "a", 1001: "a"}
    metadata = image(((1, 1001, 2), (1, 1001), 1), nodes=(1, 2, 1001), machines=machines)

    assert [finding.kind for finding in found_in(metadata)] == [Kind.PARTITIONS_UNDER_MIN_ISR]


def test_paused_share_groups_are_a_finding():
    configs = {(RESOURCE_GROUP, name): {PAUSE: value} for name, value in [("b c", "true"), ("d", "false")]}
    metadata = replace(image(), configs=configs)

    (finding,) = found_in(metadata)
    (hidden,) = found_in(metadata, may_name_group=lambda group: False)

    assert finding.text == (
        "Share groups are paused, so that their members get no records: b c. To continue: "
        "millstream groups resume 'b c'"
    )
    assert hidden.text == "Share groups are paused, so that their members get no records."
    (finding,) = found_in(replace(image(), configs={(RESOURCE_GROUP, "--json"): {PAUSE: "true"}}))
    assert finding.command == "millstream groups resume -- --json"


def test_findings_of_a_newer_node_can_be_read():
    newer = b'[{"kind":"new","severity":"critical","problem":"The sky falls","colour":"blue"}]'

    assert findings_in([(HEALTH_TAG, newer)]) == [Finding("new", "critical", "The sky falls")]
    assert findings_in(findings_as_tags([])) == []


def test_finding_is_advisory_for_a_reader_that_does_not_know_its_kind():
    findings = [Finding(Kind.DISK_FULL, "critical", "Full"), Finding(Kind.LEFTOVER_FILES, "warning", "Kept")]
    [(tag, sent)] = findings_as_tags(findings)

    received = findings_in([(tag, sent.replace(b"leftover_files", b"new"))])

    assert [(each.kind, each.is_advisory) for each in received] == [("disk_full", False), ("new", True)]
    assert findings_in(None) is None


def test_unavailable_node_comes_before_its_results():
    metadata = image(((1, 3), (1,), 1), ((1, 2, 3), (1, 2), 1), fenced=[3])
    disk = Finding(Kind.DISK_SLOW, "warning", "Slow")

    found = worst_first([disk, *found_in(metadata, quorum({1, 2, 3}, {1, 2}))])

    assert [(each.kind, each.is_result) for each in found] == [
        (Kind.NODE_UNAVAILABLE, False),
        (Kind.PARTITIONS_UNDER_MIN_ISR, True),
        (Kind.CONTROLLER_BEHIND, True),
        (Kind.NO_SPARE_CONTROLLER, True),
        (Kind.PARTITIONS_UNDER_REPLICATED, True),
        (Kind.DISK_SLOW, False),
    ]


def test_problem_of_a_running_node_is_no_result_of_an_unavailable_one():
    found = worst_first(found_in(image(((1, 2), (1,), 1), fenced=[3]), quorum({1, 2}, {1, 2})))

    assert found[0].kind == Kind.PARTITIONS_UNDER_MIN_ISR
    assert not any(each.is_result for each in found)


def test_replicas_that_a_move_adds_need_not_be_in_sync():
    topic = TopicImage("orders", bytes(16), (PartitionImage(0, (1, 2, 3), (1,), 1, adding_replicas=(2, 3)),))

    assert found_in(replace(image(), topics_by_name={"orders": topic})) == []


def test_partition_without_its_preferred_leader_is_not_offline_and_an_empty_node_is_available():
    assert found_in(image(((1, 2), (2, 1), 2))) == []
