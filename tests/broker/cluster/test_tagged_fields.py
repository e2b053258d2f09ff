"""The tagged fields with which a broker reports the state of its data directory."""

from __future__ import annotations

from millstream.broker.cluster import DiskReport, read_disk_report
from millstream.broker.cluster.tagged_fields import (
    PARTITIONS_MAX,
    REPLICA_REPORTS_MAX,
    UNKNOWN_OFFSET,
    read_directory_state,
    read_replica_reports,
    read_unreachable_leaders,
    write_directory_state,
    write_disk_report,
    write_replica_reports,
    write_unreachable_leaders,
)
from millstream.broker.metadata import ReplicaReport, ReplicaReports, ReplicaState, machine_in, with_machine
from millstream.protocol import decode, encode
from millstream.protocol.messages.controller import BrokerHeartbeatRequest, BrokerRegistrationRequest

TOPIC_ID = bytes(range(16))


def sent(request: BrokerRegistrationRequest) -> BrokerRegistrationRequest:
    version = 4
    return decode(BrokerRegistrationRequest, version, encode(request, version))


def test_controller_reads_the_state_that_the_broker_wrote() -> None:
    request = BrokerRegistrationRequest()
    write_directory_state(request, 77, {(TOPIC_ID, 3), (TOPIC_ID, 0)})
    assert read_directory_state(sent(request)) == (77, {(TOPIC_ID, 0), (TOPIC_ID, 3)})


def test_directory_state_is_unknown_when_the_broker_has_an_earlier_version() -> None:
    assert read_directory_state(sent(BrokerRegistrationRequest())) == (UNKNOWN_OFFSET, frozenset())


def test_whole_directory_counts_as_old_when_too_many_partitions_lost_records() -> None:
    request = BrokerRegistrationRequest()
    write_directory_state(request, 77, {(TOPIC_ID, index) for index in range(PARTITIONS_MAX + 1)})
    offset, named = read_directory_state(sent(request))
    assert (offset, len(named)) == (0, PARTITIONS_MAX)


def test_controller_reads_the_machine_beside_the_directory_state() -> None:
    request = BrokerRegistrationRequest()
    write_directory_state(request, 77, ())
    request.unknown_tagged_fields = with_machine(request.unknown_tagged_fields, "rechner-ä")
    assert machine_in(sent(request).unknown_tagged_fields) == "rechner-ä"
    assert read_directory_state(sent(request)) == (77, frozenset())
    assert with_machine(None, None) is None
    assert machine_in(None) is None


def test_controller_reads_the_replicas_that_the_broker_reported() -> None:
    reports = {
        (TOPIC_ID, 3): ReplicaReport(ReplicaState.WHOLE, 7, last_epoch=6, end_offset=1 << 40),
        (TOPIC_ID, 0): ReplicaReport(ReplicaState.LOST_RECORDS, 7),
    }
    assert received(reports) == (reports, False)
    assert received({}) == ({}, False)


def test_controller_knows_that_a_heartbeat_does_not_have_all_reports() -> None:
    lost = ReplicaReport(ReplicaState.LOST_RECORDS, 7)
    reports, has_more = received({(TOPIC_ID, index): lost for index in range(REPLICA_REPORTS_MAX + 1)})
    assert (len(reports), has_more) == (REPLICA_REPORTS_MAX, True)


def received(reports: ReplicaReports) -> tuple[ReplicaReports, bool]:
    request = BrokerHeartbeatRequest()
    write_unreachable_leaders(request, [2])
    write_replica_reports(request, reports)
    decoded = decode(BrokerHeartbeatRequest, 1, encode(request, 1))
    assert read_unreachable_leaders(decoded) == {2}
    return read_replica_reports(decoded)


def test_disk_report_arrives_whole():
    replicas = frozenset({(bytes(16), 3)})
    for report in (
        DiskReport(300, True, 250, True, 7, failed_replicas=replicas),
        DiskReport(refuses_writes=True, asks_to_stop=True),
    ):
        request = BrokerHeartbeatRequest()

        write_disk_report(request, report)

        assert read_disk_report(request) == report
