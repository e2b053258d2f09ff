"""Instances of an application join, share its tasks and leave, as in Apache Kafka 4.4."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.groups import GroupWorld
from support.groups.heartbeats import HeartbeatClient
from support.groups.streams import (
    COPY,
    COUNT,
    JOIN,
    LEAVE_FOR_NOW,
    REBALANCE_TIMEOUT_MS,
    StreamsClient,
    send_heartbeat,
    settle,
    streams_group,
    subtopology,
    topology,
)

from millstream.broker.groups.common.reconciliation import ReconcilingGroupState
from millstream.broker.groups.streams.group import StreamsGroup
from millstream.broker.groups.streams.member import ACTIVE, STANDBY
from millstream.broker.groups.streams.topology import TASKS_MAX, StatusCode
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.streams_groups import Endpoint, KeyValue, TaskIds, TaskOffset

SESSION_TIMEOUT_MS = 45_000
WORD_COUNT = topology(
    subtopology("0", "orders", writes=["words"]),
    subtopology("1", repartition={"words": 0}, changelogs=["counts"]),
)


def both(*partitions: int) -> dict[str, list[int]]:
    return {"0": list(partitions), "1": list(partitions)}


def test_second_instance_gets_tasks_after_the_first_has_given_them_up(world: GroupWorld) -> None:
    """The epochs and tasks are those of Kafka for the same requests."""
    first, second = StreamsClient(world, "A", WORD_COUNT), StreamsClient(world, "B", WORD_COUNT)

    first.heartbeat()
    assert (first.epoch, first.tasks(), first.status) == (2, {}, [StatusCode.MISSING_INTERNAL_TOPICS])
    assert {name: len(world.topics[name].partitions) for name in ("words", "counts")} == {"words": 4, "counts": 4}
    first.heartbeat()
    assert (first.epoch, first.tasks(), first.status) == (3, both(0, 1, 2, 3), [])
    second.heartbeat()
    assert (second.epoch, second.tasks()) == (4, {})
    first.heartbeat(owned=None)
    assert (first.epoch, first.tasks()) == (3, both(0, 1))
    first.heartbeat()
    assert first.epoch == 4
    second.heartbeat(owned=None)
    assert (second.epoch, second.tasks()) == (4, both(2, 3))
    assert streams_group(world).state is ReconcilingGroupState.STABLE
    second.leave()
    first.heartbeat(owned=None)
    assert (first.epoch, first.tasks()) == (5, both(0, 1, 2, 3))


def test_group_is_not_ready_while_topics_are_missing(world: GroupWorld) -> None:
    client = StreamsClient(world, "A", topology(subtopology("0", "orders", "later")))
    settle(client)
    assert (client.tasks(), client.status) == ({}, [StatusCode.MISSING_SOURCE_TOPICS])
    assert streams_group(world).state is ReconcilingGroupState.NOT_READY

    world.set_topic("later", 6)
    client.heartbeat()
    assert (client.tasks(), client.status) == ({"0": [0, 1, 2, 3, 4, 5]}, [])

    world.set_topic("later", 0)
    settle(client)
    assert (client.tasks(), client.status) == ({}, [StatusCode.MISSING_SOURCE_TOPICS])


def test_member_may_own_tasks_of_a_topic_that_was_replaced_by_a_smaller_one(world: GroupWorld) -> None:
    client = StreamsClient(world, "A")
    settle(client)

    world.set_topic("orders", 2, b"\x02" * 16)
    settle(client)

    assert client.tasks() == {"0": [0, 1]}


def test_application_can_change_its_topology_when_all_instances_are_stopped(world: GroupWorld) -> None:
    before, after = StreamsClient(world, "A"), StreamsClient(world, "B", topology(subtopology("0", "payments")))
    before.heartbeat()
    assert after.heartbeat() is ErrorCode.INVALID_REQUEST
    before.leave()

    assert (after.heartbeat(), after.tasks()) == (ErrorCode.NONE, {"0": [0, 1, 2, 3]})
    assert streams_group(world).subscribed_topics() == {"payments"}


def test_initial_delay_gathers_members_into_one_assignment(make_world: Callable[..., GroupWorld]) -> None:
    world = make_world()
    first, second = StreamsClient(world, "A"), StreamsClient(world, "B")
    first.heartbeat()
    world.advance(2_900)
    second.heartbeat()
    assert (first.epoch, second.epoch, second.status) == (1, 1, [StatusCode.ASSIGNMENT_DELAYED])

    world.advance(200)
    first.heartbeat()
    second.heartbeat()

    assert (first.epoch, first.tasks(), second.tasks()) == (3, {"0": [0, 2]}, {"0": [1, 3]})


def test_assignment_waits_for_its_interval(world: GroupWorld) -> None:
    world.group_configs["g"] = {"streams.assignment.interval.ms": "5000"}
    first, second = StreamsClient(world, "A"), StreamsClient(world, "B")
    first.heartbeat()
    second.heartbeat()
    assert (second.epoch, second.status) == (2, [StatusCode.ASSIGNMENT_DELAYED])

    world.advance(5_000)
    settle(first, second)

    assert (first.tasks(), second.tasks()) == ({"0": [0, 1]}, {"0": [2, 3]})


def test_changed_number_of_standbys_is_applied_to_a_running_group(world: GroupWorld) -> None:
    clients = [StreamsClient(world, name, COUNT) for name in ("A", "B")]
    settle(*clients)
    assert [client.tasks(STANDBY) for client in clients] == [{}, {}]

    world.group_configs["g"] = {"streams.num.standby.replicas": "1"}
    settle(*clients)

    first, second = clients
    assert first.tasks(STANDBY) == second.tasks(ACTIVE) == {"0": [1, 3]}
    assert second.tasks(STANDBY) == first.tasks(ACTIVE) == {"0": [0, 2]}


def test_standby_of_a_lost_instance_becomes_active(world: GroupWorld) -> None:
    world.group_configs["g"] = {"streams.num.standby.replicas": "1"}
    lost, other = StreamsClient(world, "A", COUNT), StreamsClient(world, "B", COUNT)
    settle(lost, other)

    for _ in range(3):
        world.advance(SESSION_TIMEOUT_MS // 2)
        other.heartbeat()

    assert (other.tasks(), other.tasks(STANDBY)) == ({"0": [0, 1, 2, 3]}, {})
    assert lost.heartbeat() is ErrorCode.UNKNOWN_MEMBER_ID


def test_member_that_keeps_revoked_tasks_is_removed(world: GroupWorld) -> None:
    stubborn, other = StreamsClient(world, "A"), StreamsClient(world, "B")
    stubborn.heartbeat()
    everything = stubborn.owned
    other.heartbeat()
    for _ in range(REBALANCE_TIMEOUT_MS // 20_000 + 1):
        send_heartbeat(world, "A", 2, owned=everything)
        other.heartbeat()
        world.advance(20_000)

    assert (other.heartbeat(), other.tasks()) == (ErrorCode.NONE, {"0": [0, 1, 2, 3]})


def test_repeated_heartbeat_returns_the_tasks_of_the_lost_response(world: GroupWorld) -> None:
    first, second = StreamsClient(world, "A"), StreamsClient(world, "B")
    settle(first, second)
    second.leave()
    epoch, owned = first.epoch, first.owned
    first.heartbeat()

    repeated = send_heartbeat(world, "A", epoch, owned=owned).response

    assert repeated.active_tasks == [TaskIds(subtopology_id="0", partitions=[0, 1, 2, 3])]
    assert send_heartbeat(world, "A", epoch).response.error_code == ErrorCode.FENCED_MEMBER_EPOCH


def test_shutdown_reaches_all_members_and_ends_with_the_group_empty(world: GroupWorld) -> None:
    failed, other = StreamsClient(world, "A"), StreamsClient(world, "B")
    settle(failed, other)
    failed.heartbeat(shutdown_application=True)
    other.heartbeat()
    assert failed.status == other.status == [StatusCode.SHUTDOWN_APPLICATION]

    failed.leave()
    other.leave()
    assert streams_group(world).state is ReconcilingGroupState.EMPTY
    failed.heartbeat()

    assert failed.status == []


def test_endpoints_are_sent_to_members_with_an_old_list(world: GroupWorld) -> None:
    first = StreamsClient(world, "A", endpoint=Endpoint(host="a", port=1))
    second = StreamsClient(world, "B", endpoint=Endpoint(host="b", port=2))
    settle(first, second)

    first.heartbeat()
    found = {
        each.user_endpoint.host: {topic.topic: topic.partitions for topic in each.active_partitions}
        for each in first.response.partitions_by_user_endpoint or ()
    }
    assert found == {"a": {"orders": [0, 1]}, "b": {"orders": [2, 3]}}
    first.heartbeat(endpoint_information_epoch=first.response.endpoint_information_epoch)
    assert first.response.partitions_by_user_endpoint is None


def test_members_learn_about_the_first_endpoint(world: GroupWorld) -> None:
    first = StreamsClient(world, "A")
    first.heartbeat()
    known = first.response.endpoint_information_epoch

    StreamsClient(world, "B", endpoint=Endpoint(host="b", port=1)).heartbeat()
    first.heartbeat(endpoint_information_epoch=known)

    assert [each.user_endpoint.host for each in first.response.partitions_by_user_endpoint or ()] == ["b"]


def test_static_member_gets_its_tasks_back(world: GroupWorld) -> None:
    static, other = StreamsClient(world, "A", process="p", instance="one"), StreamsClient(world, "B")
    settle(static, other)
    static.leave(LEAVE_FOR_NOW)
    other.heartbeat()
    assert other.tasks() == {"0": [2, 3]}

    back = StreamsClient(world, "A2", process="p", instance="one")

    assert (back.heartbeat(), back.tasks()) == (ErrorCode.NONE, {"0": [0, 1]})
    assert StreamsClient(world, "A3", instance="one").heartbeat() is ErrorCode.UNRELEASED_INSTANCE_ID


@pytest.mark.parametrize(
    ("epoch", "fields", "expected"),
    [
        (JOIN, {"member_id": ""}, ErrorCode.INVALID_REQUEST),
        (JOIN, {"group_id": " "}, ErrorCode.INVALID_REQUEST),
        (JOIN, {"topology": None}, ErrorCode.INVALID_REQUEST),
        (JOIN, {"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        (JOIN, {"active_tasks": None}, ErrorCode.INVALID_REQUEST),
        (JOIN, {"topology": topology(subtopology("0", "payments"))}, ErrorCode.INVALID_REQUEST),
        (JOIN, {"topology": topology(subtopology("0", "orders"), epoch=1)}, ErrorCode.INVALID_REQUEST),
        (2, {"topology": COPY}, ErrorCode.INVALID_REQUEST),
        (2, {"active_tasks": []}, ErrorCode.INVALID_REQUEST),
        (2, {"owned": [(ACTIVE, ("0", 9))]}, ErrorCode.INVALID_REQUEST),
        (2, {"owned": [(ACTIVE, ("9", 0))]}, ErrorCode.INVALID_REQUEST),
        (2, {"member_id": "X"}, ErrorCode.UNKNOWN_MEMBER_ID),
        (2, {"group_id": "unknown"}, ErrorCode.GROUP_ID_NOT_FOUND),
        (1, {}, ErrorCode.FENCED_MEMBER_EPOCH),
        (-2, {}, ErrorCode.INVALID_REQUEST),
        (-3, {}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_request_is_refused_with_kafkas_code(
    world: GroupWorld, epoch: int, fields: dict[str, object], expected: ErrorCode
) -> None:
    StreamsClient(world, "A").heartbeat()
    joining = {"owned": (), "topology": COPY, "rebalance_timeout_ms": 1000, "process_id": "p"} if epoch == JOIN else {}
    fields = {**joining, **fields}

    answer = send_heartbeat(world, str(fields.pop("member_id", "A")), epoch, **fields)  # type: ignore[arg-type]

    assert answer.response.error_code == expected, answer.response.error_message


def test_member_cannot_say_that_it_has_more_tasks_than_a_topology(world: GroupWorld) -> None:
    client = StreamsClient(world, "A")
    client.heartbeat()

    refused = send_heartbeat(world, "A", client.epoch, owned=[(ACTIVE, ("0", n)) for n in range(TASKS_MAX + 1)])

    assert refused.response.error_code == ErrorCode.INVALID_REQUEST
    assert refused.response.error_message == f"a member can have at most {TASKS_MAX} tasks"


def test_commit_needs_the_task_that_reads_the_partition(world: GroupWorld) -> None:
    first, second = StreamsClient(world, "A"), StreamsClient(world, "B")
    settle(first, second)
    third = StreamsClient(world, "C")
    settle(first, second, third)

    def commit(epoch: int, partition: int) -> ErrorCode:
        return world.commit(1, member_id="A", generation=epoch, partitions=(partition,)).error

    assert commit(first.epoch, 0) is ErrorCode.NONE
    assert commit(first.epoch - 1, 0) is ErrorCode.NONE  # it has had this task since before
    assert commit(first.epoch - 1, 3) is ErrorCode.STALE_MEMBER_EPOCH


def test_state_is_the_same_after_the_coordinator_has_moved(world: GroupWorld) -> None:
    first, second = StreamsClient(world, "A", COUNT), StreamsClient(world, "B", COUNT)
    settle(first, second)
    before = (first.epoch, first.tasks(), second.tasks())
    world.partition.log.compact()

    world.reload()

    assert streams_group(world).state is ReconcilingGroupState.STABLE
    settle(first, second)
    assert (first.epoch, first.tasks(), second.tasks()) == before


def test_member_keeps_its_tasks_after_compaction_moved_its_metadata_behind_them(
    make_world: Callable[..., GroupWorld],
) -> None:
    world = make_world(group_streams_initial_rebalance_delay_ms=0, group_streams_assignment_interval_ms=60_000)
    client = StreamsClient(world, "A")
    settle(client)
    client.heartbeat(rack_id="r2")  # it is too early for the next assignment, so this writes only the metadata
    tasks = client.tasks()
    world.partition.log.compact()

    world.reload()

    assert {task for _, task in streams_group(world).members["A"].assigned} == {("0", index) for index in range(4)}
    settle(client)
    assert client.tasks() == tasks


def test_tasks_of_a_large_group_are_assigned_in_slices(world: GroupWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StreamsGroup, "size_at_once", 0)
    first, second = StreamsClient(world, "A"), StreamsClient(world, "B")

    assert (first.heartbeat(), first.tasks()) == (ErrorCode.NONE, {"0": [0, 1, 2, 3]})
    settle(first, second)

    assert (first.tasks(), second.tasks()) == ({"0": [0, 1]}, {"0": [2, 3]})


def test_empty_group_makes_way_for_a_group_with_another_protocol(world: GroupWorld) -> None:
    client = StreamsClient(world, "A")
    client.heartbeat()
    assert world.join().error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    client.leave()

    assert world.join().error is ErrorCode.MEMBER_ID_REQUIRED
    assert world.group().group_type == "classic"


def test_timer_of_a_streams_group_does_not_disturb_a_consumer_group_that_replaced_it(
    make_world: Callable[..., GroupWorld],
) -> None:
    world = make_world(group_streams_initial_rebalance_delay_ms=3000)
    client = StreamsClient(world, "A")
    client.heartbeat()
    client.leave()
    consumer = HeartbeatClient(world, "B", "orders")
    consumer.heartbeat()

    world.advance(5000)  # `advance` fails if the callback of a timer fails

    assert consumer.heartbeat() is ErrorCode.NONE


def test_first_assignment_waits_for_members_also_while_internal_topics_are_created(make_world) -> None:
    world = make_world()
    first, second = StreamsClient(world, "A", COUNT), StreamsClient(world, "B", COUNT)
    first.heartbeat()
    assert first.status == [StatusCode.ASSIGNMENT_DELAYED, StatusCode.MISSING_INTERNAL_TOPICS]
    first.heartbeat()
    second.heartbeat()
    assert (first.tasks(), first.status) == ({}, [StatusCode.ASSIGNMENT_DELAYED])

    world.advance(3_000)
    settle(first, second, rounds=1)

    assert (first.tasks(), second.tasks()) == ({"0": [0, 2]}, {"0": [1, 3]})


def test_member_that_leaves_can_stop_the_application(world: GroupWorld) -> None:
    """An instance that fails may have no time for another heartbeat before its last one."""
    failed, other = StreamsClient(world, "A"), StreamsClient(world, "B")
    settle(failed, other)

    send_heartbeat(world, "A", -1, shutdown_application=True)
    other.heartbeat()

    assert other.status == [StatusCode.SHUTDOWN_APPLICATION]


def test_members_get_the_settings_of_their_group(world: GroupWorld) -> None:
    client = StreamsClient(world, "A")
    client.heartbeat()
    assert (client.response.task_offset_interval_ms, client.response.acceptable_recovery_lag) == (60_000, 10_000)

    world.group_configs["g"] = {"streams.task.offset.interval.ms": "45000", "streams.acceptable.recovery.lag": "7"}
    client.heartbeat()

    assert (client.response.task_offset_interval_ms, client.response.acceptable_recovery_lag) == (45_000, 7)


def test_standbys_move_to_the_other_zone_when_the_group_names_the_tag(world: GroupWorld) -> None:
    world.group_configs["g"] = {"streams.num.standby.replicas": "1"}
    clients = [StreamsClient(world, name, COUNT) for name in "ABC"]
    for client, zone in zip(clients, ("east", "east", "west"), strict=True):
        client.heartbeat(client_tags=[KeyValue(key="zone", value=zone)])
    settle(*clients)
    assert len(clients[2].owned) < 4

    world.group_configs["g"] = {"streams.num.standby.replicas": "1", "streams.rack.aware.assignment.tags": "zone"}
    settle(*clients)
    assert sorted(partition for _, (_, partition) in clients[2].owned) == [0, 1, 2, 3]

    epoch = streams_group(world).epoch
    world.reload()
    settle(*clients)
    assert (streams_group(world).epoch, clients[0].status) == (epoch, [])


@pytest.mark.parametrize(("version", "status"), [(0, []), (1, [StatusCode.MISSING_CLIENT_TAGS])])
def test_member_learns_that_it_lacks_a_tag_if_its_version_has_the_status(world: GroupWorld, version, status) -> None:
    world.group_configs["g"] = {"streams.rack.aware.assignment.tags": "zone,rack"}
    client = StreamsClient(world, "A")

    client.heartbeat(client_tags=[KeyValue(key="zone", value="east")], version=version)

    assert (client.status, client.tasks()) == (status, {"0": [0, 1, 2, 3]})


def stored(*partitions: int) -> list[TaskOffset]:
    return [TaskOffset(subtopology_id="0", partition=partition, offset=1000) for partition in partitions]


@pytest.mark.parametrize("count", [4, 2 * StreamsGroup.size_at_once], ids=["at once", "in slices"])
@pytest.mark.parametrize("reporter", ["a", "b"])
def test_instance_gets_the_tasks_whose_state_it_reported_when_it_joined(world, reporter, count) -> None:
    world.set_topic("orders", count)
    world.set_topic("count-changelog", count)
    clients = {name: StreamsClient(world, name, COUNT) for name in "ab"}
    on_disk = list(range(1, count, 2))
    for name, client in clients.items():
        client.heartbeat(task_offsets=stored(*on_disk) if name == reporter else None)

    settle(*clients.values())

    assert clients[reporter].tasks() == {"0": on_disk}


def test_reported_state_is_replaced_by_the_next_report_and_leaves_with_its_member(world) -> None:
    client = StreamsClient(world, "a", COUNT)
    client.heartbeat(task_offsets=stored(0))
    client.heartbeat(task_offsets=stored(1))
    client.heartbeat()
    assert streams_group(world).task_offsets == {"a": {("0", 1): 1000}}

    client.leave()

    assert not streams_group(world).task_offsets
