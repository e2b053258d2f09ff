"""`millstream consume --group --follow`: several processes share the partitions of a topic."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.waiting import wait_until

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.group_consumer import assign_ranges
from millstream.broker.client.groups import describe_group, remove_members
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.topics import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
)

PARTITIONS = 4
WAIT_S = 60


class Member:
    """A `millstream consume` process that is a group member. `lines` are the records that it has printed."""

    def __init__(self, bootstrap: str, topic: str, printed: threading.Condition) -> None:
        self.lines: list[str] = []
        self._printed = printed
        command = [sys.executable, "-m", "millstream", "consume", topic, "-g", topic, "--follow", "-b", bootstrap]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            with self._printed:
                self.lines.append(line.strip())
                self._printed.notify_all()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(WAIT_S)
        self._reader.join(WAIT_S)


class GroupOfProcesses:
    """A topic and the group members that read it. The group has the same name as the topic."""

    def __init__(self, bootstrap: str, topic: str, directory: Path) -> None:
        self.bootstrap, self.topic, self._directory = bootstrap, topic, directory
        self.members: list[Member] = []
        self._printed = threading.Condition()
        self._produced = 0
        assert run(["topics", "create", topic, "-p", str(PARTITIONS), "-b", bootstrap]) == 0

    def start_member(self, bootstrap: str = "") -> Member:
        self.members.append(Member(bootstrap or self.bootstrap, self.topic, self._printed))
        return self.members[-1]

    def start_two_members(self, bootstrap: str = "") -> tuple[Member, Member]:
        """Start two members and wait until each reads half of the partitions."""
        first = self.start_member(bootstrap)
        self.wait_until_read(self.produce_to_all(), first)
        with client_of(self.bootstrap) as client:
            (self._first,) = describe_group(client, self.topic).members
        second = self.start_member(bootstrap)
        self.check_that_each_reads_half(first, second)
        return first, second

    def expire_second_member(self) -> None:
        """Remove it from the group, because the end of its session would take ten seconds."""
        with client_of(self.bootstrap) as client:
            members = describe_group(client, self.topic).members
            remove_members(client, self.topic, [each for each in members if each.member_id != self._first.member_id])

    def produce_to_all(self) -> set[str]:
        """Produce one record to each partition. Returns the values."""
        records = [str(self._produced + index) for index in range(PARTITIONS)]
        self._produced += PARTITIONS
        path = self._directory / "record"
        for partition, record in enumerate(records):
            path.write_text(f"{record}\n")
            arguments = [self.topic, "-p", str(partition), "-f", str(path), "-b", self.bootstrap]
            assert run(["produce", *arguments]) == 0
        return set(records)

    def wait_until_read(self, records: set[str], *members: Member) -> None:
        """Wait until each of the records was printed by one of these members."""
        self._wait_until(lambda: records <= {line for member in members for line in member.lines})

    def check_that_each_reads_half(self, first: Member, second: Member) -> None:
        self._wait_until_shared()
        records = self.produce_to_all()
        self.wait_until_read(records, first, second)
        assert len(records & set(first.lines)) == len(records & set(second.lines)) == PARTITIONS // 2

    def _wait_until(self, is_true: Callable[[], bool]) -> None:
        with self._printed:
            assert self._printed.wait_for(is_true, WAIT_S), [member.lines for member in self.members]

    def _wait_until_shared(self) -> None:
        """Wait until the coordinator has assigned half of the partitions to each member."""
        with client_of(self.bootstrap) as client:

            def shares() -> list[int]:
                return [len(member.assignment) for member in describe_group(client, self.topic).members]

            wait_until(lambda: shares() == [PARTITIONS // 2] * 2, "each member has half of the partitions")


@contextmanager
def group_of(bootstrap: str, topic: str, directory: Path) -> Iterator[GroupOfProcesses]:
    group = GroupOfProcesses(bootstrap, topic, directory)
    try:
        yield group
    finally:
        for member in group.members:
            member.kill()


@pytest.fixture
def group(broker: BrokerProcess, topic: str, tmp_path: Path) -> Iterator[GroupOfProcesses]:
    with group_of(broker.bootstrap, topic, tmp_path) as created:
        yield created


def client_of(bootstrap: str) -> closing[Client]:
    return closing(Client(Bootstrap(parse_addresses(bootstrap), WAIT_S)))


@pytest.mark.exhaustive
def test_member_takes_over_partitions_when_another_is_killed(group: GroupOfProcesses) -> None:
    first, second = group.start_two_members()

    second.kill()
    group.expire_second_member()
    group.wait_until_read(group.produce_to_all(), first)


@pytest.mark.exhaustive
def test_member_commits_and_leaves_the_group_on_sigterm(group: GroupOfProcesses) -> None:
    first, second = group.start_two_members()

    second.process.terminate()
    assert second.process.wait(WAIT_S) == 0

    with client_of(group.bootstrap) as client:
        assert len(describe_group(client, group.topic).members) == 1
    group.wait_until_read(group.produce_to_all(), first)
    assert not set(first.lines) & set(second.lines), "no record is read twice"


@pytest.mark.exhaustive
def test_member_commits_periodically_with_follow(group: GroupOfProcesses) -> None:
    member = group.start_member()
    group.wait_until_read(group.produce_to_all(), member)

    expected = {(group.topic, partition): 1 for partition in range(PARTITIONS)}
    with client_of(group.bootstrap) as client:
        while committed_offsets(client, group.topic) != expected:
            assert member.process.poll() is None


@pytest.mark.exhaustive
def test_member_reads_new_partitions_when_they_are_added(group: GroupOfProcesses, tmp_path: Path) -> None:
    member = group.start_member()
    group.wait_until_read(group.produce_to_all(), member)
    at = ["-b", group.bootstrap]

    assert run(["topics", "alter", group.topic, "-p", str(PARTITIONS + 1), *at]) == 0
    (tmp_path / "record").write_text("new\n")
    assert run(["produce", group.topic, "-p", str(PARTITIONS), "-f", str(tmp_path / "record"), *at]) == 0

    group.wait_until_read({"new"}, member)


@pytest.mark.exhaustive
def test_members_continue_when_their_coordinator_is_killed(topic: str, tmp_path: Path) -> None:
    with ClusterProcess(tmp_path) as cluster, group_of(cluster.bootstrap, topic, tmp_path) as group:
        with client_of(cluster.bootstrap) as client:
            client.retry(lambda: client.coordinator(topic))  # creates __consumer_offsets
            coordinator = client.coordinator(topic).address
        # Both members know only the address of the coordinator when they start.
        first, second = group.start_two_members(coordinator)

        next(node for node in cluster.nodes.values() if node.bootstrap == coordinator).kill()
        group.check_that_each_reads_half(first, second)


@pytest.mark.exhaustive
def test_group_resumes_at_the_earliest_record_when_its_next_one_was_deleted(
    broker: BrokerProcess, topic: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "records").write_text("one\ntwo\nthree\n")
    at = ["-b", broker.bootstrap]
    assert run(["produce", topic, "-f", str(tmp_path / "records"), *at]) == 0
    assert run(["consume", topic, "-g", topic, "-n", "1", *at]) == 0
    partition = DeleteRecordsPartition(partition_index=0, offset=2)
    request = DeleteRecordsRequest(
        topics=[DeleteRecordsTopic(name=topic, partitions=[partition])], timeout_ms=WAIT_S * 1000
    )
    with client_of(broker.bootstrap) as client:
        response = client.any().send(request, DeleteRecordsResponse)
    assert response.topics[0].partitions[0].low_watermark == 2
    capfd.readouterr()

    assert run(["consume", topic, "-g", topic, *at]) == 0
    assert capfd.readouterr().out == "three\n"


def test_range_assignor_divides_each_topic_among_its_subscribers() -> None:
    assignments = assign_ranges({"b": ["orders"], "a": ["orders", "bills"], "c": ["bills"]}, {"orders": 5, "bills": 1})
    assert {
        member: [(entry.topic, entry.partitions) for entry in assignment.assigned_partitions]
        for member, assignment in assignments.items()
    } == {"a": [("bills", [0]), ("orders", [0, 1, 2])], "b": [("orders", [3, 4])], "c": []}
