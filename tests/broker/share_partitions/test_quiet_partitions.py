"""A share fetch reads only the partitions that have unfinished records."""

from support.share_groups.leader import RECORDS, LeaderWorld
from support.share_groups.states import GROUP, PARTITION

from millstream.broker.event_loop.slices import Slices
from millstream.broker.network.request import internal_session
from millstream.broker.share_partitions.fetch import FetchCall
from millstream.broker.share_partitions.sessions import ShareSession
from millstream.broker.share_partitions.share_partition import FetchLimits
from millstream.protocol.errors import ErrorCode, KafkaError


class Member:
    """A member whose second fetch waits for an empty partition. It is also the sender of its requests."""

    def __init__(self):
        self.world = LeaderWorld()
        self.partition, self.is_allowed, self.responses = self.world.lead(), True, []
        assert self.world.initialize() is ErrorCode.NONE
        [self.shared] = self.world.share_partitions.open(GROUP, [self.partition]).result()
        self.world.loop.settle()
        self.session = ShareSession(GROUP, "m1", {PARTITION: None}, internal_session(1))
        self.fetch(0)
        assert not self.session.in_turn(self.permissions())
        self.fetch(60_000).deliver_to(self.responses.append)

    def fetch(self, max_wait_ms):
        world, limits = self.world, FetchLimits(records=100, size_bytes=1 << 20, batch_size=100, is_strict=False)
        parts = {"partitions": world.share_partitions, "clock": world.clock, "loop": world.loop}
        slices = Slices(world.loop, now_ms=world.clock.monotonic_ms)
        return world.run(FetchCall(self.session, self, {}, limits, slices=slices, **parts).run(max_wait_ms))

    def find(self, topic_id, index):
        if not self.is_allowed:
            raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        return self.partition

    def permissions(self):
        return self.is_allowed

    def complete(self, response, record_bytes):
        """There are no quotas or other leaders."""

    def result(self):
        self.world.loop.settle()
        [data] = self.responses[0].responses[0].partitions
        return data.error_code, [(each.first_offset, each.last_offset) for each in data.acquired_records]


def test_waiting_fetch_gets_the_new_records_of_a_quiet_partition():
    member = Member()
    member.world.append(member.partition)
    assert member.result() == (ErrorCode.NONE, [(0, RECORDS - 1)])


def test_waiting_fetch_gets_no_records_after_its_permission_was_revoked():
    member = Member()
    member.is_allowed = False
    member.world.append(member.partition)
    assert member.result() == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, [])


def test_waiting_fetch_ends_when_the_state_of_a_quiet_partition_is_replaced():
    member = Member()
    member.shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    assert member.result() == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [])


def test_fetch_gets_a_code_that_clients_retry_until_the_share_coordinator_is_back():
    member = Member()
    world = member.world
    world.coordinator.on_resigned(0)
    member.shared.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    world.append(member.partition)

    member.responses[:] = [member.fetch(60_000)]
    assert member.result() == (ErrorCode.REPLICA_NOT_AVAILABLE, [])
    assert "COORDINATOR_NOT_AVAILABLE" in member.responses[0].responses[0].partitions[0].error_message

    world.coordinator.on_elected(world.partition, 1)
    member.responses[:] = [member.fetch(60_000)]
    assert member.result() == (ErrorCode.NONE, [(0, RECORDS - 1)])


def test_fetch_gets_a_code_that_clients_retry_when_remote_records_have_just_expired():
    member = Member()
    member.shared.close(ErrorCode.OFFSET_OUT_OF_RANGE)
    assert member.result() == (ErrorCode.REPLICA_NOT_AVAILABLE, [])
