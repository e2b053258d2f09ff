"""Rules for copies of segments in object storage: who may change them, and in which order."""

from __future__ import annotations

from typing import cast

import pytest

from millstream.broker.controller.remote_logs import RemoteLogChange, decide_remote_log
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    NEWEST_LEVEL,
    FeatureLevelRecord,
    MetadataDelta,
    MetadataImage,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionRecord,
    RemoteChange,
    RemoteLog,
    RemoteSegment,
    RemoteState,
    RemoveTopicRecord,
    TopicRecord,
    decode_snapshot,
    encode_snapshot,
)
from millstream.protocol.errors import ErrorCode, KafkaError

TOPIC_ID = b"t" * 16
LEADER, FOLLOWER = 1, 2


def applied(image: MetadataImage, *records: MetadataRecord) -> MetadataImage:
    delta = MetadataDelta(image)
    delta.replay_all(records)
    return delta.complete(image.metadata_offset + 1)


IMAGE = applied(
    EMPTY_IMAGE,
    FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL),
    TopicRecord("archived", TOPIC_ID),
    PartitionRecord(TOPIC_ID, 0, [LEADER, FOLLOWER], [LEADER, FOLLOWER], LEADER),
)


def segment(start: int, end: int, *, epoch: int = 0) -> RemoteSegment:
    return RemoteSegment(b"%016d" % (start + epoch), epoch, start, start, end, 100, 5, 5, ((epoch, start),))


class Leader:
    """Sends requests as the leader of the partition in one leader epoch."""

    def __init__(self, image: MetadataImage = IMAGE, node_id: int = LEADER, epoch: int = 0) -> None:
        self.image, self.node_id, self.epoch = image, node_id, epoch

    def asks(
        self,
        change: RemoteChange,
        *segments: RemoteSegment,
        new: RemoteSegment | None = None,
        offset: int = -1,
    ) -> RemoteLog:
        ids = tuple(each.segment_id for each in segments)
        request = RemoteLogChange(self.node_id, TOPIC_ID, 0, self.epoch, change, new, ids, offset)
        self.image = applied(self.image, *decide_remote_log(self.image, request))
        return self.copies

    @property
    def copies(self) -> RemoteLog:
        return self.image.remote_logs.get((TOPIC_ID, 0), RemoteLog())

    def copies_segments(self, *segments: RemoteSegment) -> Leader:
        for each in segments:
            self.asks(RemoteChange.START_COPY, new=each)
            self.asks(RemoteChange.FINISH_COPY, each)
        return self

    def replaced_by(self, node_id: int) -> Leader:
        image = applied(self.image, PartitionChangeRecord(TOPIC_ID, 0, leader=node_id))
        return Leader(image, node_id, self.epoch + 1)


def refusal(
    leader: Leader, change: RemoteChange, *segments: RemoteSegment, new: RemoteSegment | None = None
) -> ErrorCode:
    with pytest.raises(KafkaError) as refused:
        leader.asks(change, *segments, new=new)
    return refused.value.code


def test_segment_is_readable_when_its_copy_is_finished() -> None:
    leader, first = Leader(), segment(0, 10)
    assert leader.asks(RemoteChange.START_COPY, new=first).find(5) is None
    copies = leader.asks(RemoteChange.FINISH_COPY, first)
    assert (copies.find(5), copies.start_offset, copies.end_offset) == (first, 0, 10)
    assert copies.find(10) is None


def test_repeated_requests_succeed_and_change_nothing() -> None:
    leader, first = Leader(), segment(0, 10)
    leader.asks(RemoteChange.START_COPY, new=first)
    started = leader.copies
    assert leader.asks(RemoteChange.START_COPY, new=first) == started
    finished = leader.asks(RemoteChange.FINISH_COPY, first)
    assert leader.asks(RemoteChange.FINISH_COPY, first) == finished
    assert leader.asks(RemoteChange.START_COPY, new=first) == finished


def test_former_leader_changes_nothing() -> None:
    former, first = Leader(), segment(0, 10)
    former.copies_segments(first)
    former.asks(RemoteChange.START_COPY, new=segment(10, 20))
    successor = former.replaced_by(FOLLOWER)
    former.image = successor.image
    for change in (RemoteChange.FINISH_COPY, RemoteChange.START_DELETION, RemoteChange.DISCARD, RemoteChange.TRIM):
        assert refusal(former, change, first) is ErrorCode.FENCED_LEADER_EPOCH


def test_new_leader_abandons_the_copy_of_its_predecessor_and_continues_after_the_last_finished_one() -> None:
    former, interrupted = Leader().copies_segments(segment(0, 10)), segment(10, 20)
    former.asks(RemoteChange.START_COPY, new=interrupted)
    leader = former.replaced_by(FOLLOWER)
    assert refusal(leader, RemoteChange.START_COPY, new=segment(10, 15, epoch=1)) is ErrorCode.INVALID_REQUEST

    assert leader.asks(RemoteChange.ABANDON_COPIES, interrupted).deleting == (interrupted,)
    assert refusal(leader, RemoteChange.FINISH_COPY, interrupted) is ErrorCode.INVALID_REQUEST
    leader.asks(RemoteChange.FINISH_DELETION, interrupted)
    leader.copies_segments(segment(10, 15, epoch=1))
    assert (leader.copies.end_offset, leader.copies.copying, leader.copies.deleting) == (15, (), ())


@pytest.mark.parametrize(("start", "end"), [(11, 20), (5, 20), (10, 10)])
def test_copy_with_a_gap_or_an_overlap_is_refused(start: int, end: int) -> None:
    leader = Leader().copies_segments(segment(0, 10))
    assert refusal(leader, RemoteChange.START_COPY, new=segment(start, end)) is ErrorCode.INVALID_REQUEST


def test_retention_deletes_the_oldest_segments_and_moves_the_log_start() -> None:
    segments = [segment(0, 10), segment(10, 20), segment(20, 30)]
    leader = Leader().copies_segments(*segments)
    assert refusal(leader, RemoteChange.START_DELETION, segments[1]) is ErrorCode.INVALID_REQUEST
    copies = leader.asks(RemoteChange.START_DELETION, *segments[:2])
    assert (copies.log_start_offset, copies.start_offset, copies.deleting) == (20, 20, tuple(segments[:2]))
    assert leader.asks(RemoteChange.FINISH_DELETION, *segments[:2]).deleting == ()


def test_copies_continue_at_their_end_when_all_have_expired() -> None:
    leader = Leader().copies_segments(first := segment(0, 10))
    copies = leader.asks(RemoteChange.START_DELETION, first)
    assert (copies.start_offset, copies.end_offset) == (None, 10)
    leader.copies_segments(segment(10, 20))
    assert leader.copies.start_offset == 10


def test_deleted_records_cannot_be_read_from_a_segment_that_has_later_ones() -> None:
    leader = Leader().copies_segments(first := segment(0, 10), second := segment(10, 20))
    copies = leader.asks(RemoteChange.MOVE_START, offset=15)
    assert (copies.segments, copies.deleting) == ((second,), (first,))
    assert (copies.find(14), copies.find(15), copies.start_offset) == (None, second, 15)


def test_copy_that_ends_below_the_log_start_is_deleted() -> None:
    leader, first = Leader(), segment(0, 10)
    leader.asks(RemoteChange.START_COPY, new=first)
    leader.asks(RemoteChange.MOVE_START, offset=12)
    copies = leader.asks(RemoteChange.FINISH_COPY, first)
    assert (copies.deleting, copies.segments, copies.end_offset) == ((first,), (), 12)


def test_unclean_leader_trims_the_copies_to_what_its_log_has() -> None:
    leader = Leader().copies_segments(segment(0, 10), second := segment(10, 20), third := segment(20, 30))
    copies = leader.asks(RemoteChange.TRIM, offset=15)
    kept = copies.segments[-1]
    assert (kept.segment_id, kept.end_offset, copies.end_offset) == (second.segment_id, 15, 15)
    assert copies.deleting == (third,)
    leader.copies_segments(segment(15, 40, epoch=1))


def test_disabled_topic_loses_its_copies_and_can_be_enabled_again() -> None:
    leader = Leader().copies_segments(first := segment(0, 10))
    copies = leader.asks(RemoteChange.DISCARD)
    assert (copies.deleting, copies.start_offset, copies.log_start_offset) == ((first,), None, 0)
    leader.asks(RemoteChange.FINISH_DELETION, first)
    leader.copies_segments(segment(5, 10, epoch=1))
    assert leader.copies.start_offset == 5


def test_deleted_topic_is_forgotten_when_its_objects_are_gone() -> None:
    leader = Leader().copies_segments(segment(0, 10))
    assert refusal(leader, RemoteChange.FORGET_TOPIC) is ErrorCode.INVALID_REQUEST
    leader.image = applied(leader.image, RemoveTopicRecord(TOPIC_ID))
    assert refusal(leader, RemoteChange.DISCARD) is ErrorCode.UNKNOWN_TOPIC_ID
    assert leader.image.remote_logs
    leader.asks(RemoteChange.FORGET_TOPIC)
    assert leader.image.remote_logs == {}


def test_snapshot_has_all_copies() -> None:
    leader = Leader().copies_segments(first := segment(0, 10), segment(10, 20))
    leader.asks(RemoteChange.START_DELETION, first)
    leader.asks(RemoteChange.START_COPY, new=segment(20, 30))
    offset, records = decode_snapshot(encode_snapshot(leader.image))
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(records)
    assert delta.complete(offset).remote_logs == leader.image.remote_logs


class CountedSegment:
    """A segment that counts how often its id is compared."""

    compared = 0

    def __init__(self, number: int) -> None:
        self.start_offset, self.end_offset, self._id = number, number + 1, b"%016d" % number

    @property
    def segment_id(self) -> bytes:
        CountedSegment.compared += 1
        return self._id


def test_adding_and_deleting_a_segment_does_not_search_all_others() -> None:
    log, segments = RemoteLog(), [cast("RemoteSegment", CountedSegment(number)) for number in range(1000)]
    CountedSegment.compared = 0
    for each in segments:
        log = log.with_segment(each, RemoteState.COPYING).with_segment(each, RemoteState.COPIED)
    for each in segments:
        log = log.with_segment(each, RemoteState.DELETING)
    assert CountedSegment.compared < 10 * len(segments)
    assert (log.segments, len(log.deleting)) == ((), len(segments))
    assert log.without([each.segment_id for each in segments]).deleting == ()
