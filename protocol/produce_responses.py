"""Fast encoding of Produce responses without errors. It does not create message objects.

The bytes are the same as with the messages of `protocol.messages.produce`; tests compare both for each version.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from struct import Struct, calcsize

_FLEXIBLE_SINCE = 9
_TOPIC_IDS_SINCE = 13

_NAME_SIZE = Struct(">h")
_COUNT = Struct(">i")

# Four numbers per partition: index, base offset, log append time, log start offset. The list is flat, so that one
# call packs all partitions of a topic.
AppendedNumbers = list[int]

_SIZE_AND_CORRELATION_ID = Struct(">ii")
# How many layouts of responses are cached. Clients usually repeat requests for the same topics and number of
# partitions.
_LAYOUTS_MAX = 256


def produce_response(
    version: int, correlation_id: int, topics: list[tuple[bytes, AppendedNumbers]]
) -> bytes | bytearray:
    """The response for successful appends to all partitions, as a complete frame with size and header."""
    is_flexible = version >= _FLEXIBLE_SINCE
    if len(topics) == 1:
        topic, numbers = topics[0]
        layout, head, size = _one_topic_layout(version, topic, len(numbers) // 4)
        return _packed(version, layout, (size - 4, correlation_id, head), 8 + len(head), numbers)
    topic_responses: list[bytes | bytearray] = []
    for topic, numbers in topics:
        layout, head = _topic_layout(version, topic, len(numbers) // 4)
        topic_responses.append(_packed(version, layout, (head,), len(head), numbers))
    # `end` is the bytes after the last topic: the throttle time and the tagged fields of the message.
    head, end = _message_head(is_flexible, len(topics)), _MESSAGE_END[is_flexible]
    size = 4 + len(head) + sum(map(len, topic_responses)) + len(end)
    return b"".join((_SIZE_AND_CORRELATION_ID.pack(size, correlation_id), head, *topic_responses, end))


def one_batch_response(
    version: int, correlation_id: int, topic: bytes, index: int, base_offset: int, log_start_offset: int
) -> bytes:
    """Like `produce_response`, for one partition without a log append time. Hot path."""
    pack, size, head, tail = _one_batch_layout(version, topic)
    if version < 5:
        return pack(size, correlation_id, head, index, base_offset, -1, tail)
    return pack(size, correlation_id, head, index, base_offset, -1, log_start_offset, tail)


@lru_cache(_LAYOUTS_MAX)
def _one_batch_layout(version: int, topic: bytes) -> tuple[Callable[..., bytes], int, bytes, bytes]:
    """The parts of a one-partition response that depend only on the version and the topic.

    Returns the pack function, the value of the frame's size field, and the constant bytes before and after the
    partition's index and offsets.
    """
    _, head, size = _one_topic_layout(version, topic, 1)
    numbers = f">ii{len(head)}si2xqq" + ("" if version < 5 else "q")
    tail = bytes(produce_response(version, 0, [(topic, [0, 0, 0, 0])])[calcsize(numbers) :])
    return Struct(f"{numbers}{len(tail)}s").pack, size - 4, head, tail


def _packed(
    version: int, layout: Struct, before: tuple[int | bytes, ...], start: int, numbers: AppendedNumbers
) -> bytes | bytearray:
    """Pack the values in `before` and then the partitions. The partitions begin at byte `start`.

    From v8 on, `layout` leaves each partition's record errors and error message zero. This function fills them in.
    """
    if version < 8:
        if version < 5:
            del numbers[3::4]
        return layout.pack(*before, *numbers)
    packed = bytearray(layout.pack(*before, *numbers))
    count = len(numbers) // 4
    if version < _FLEXIBLE_SINCE:
        # No record errors and no error message: an array length of 0 and a string length of -1.
        end = start + 36 * count
        packed[start + 34 : end : 36] = packed[start + 35 : end : 36] = b"\xff" * count
    else:
        # No record errors, error message or tagged fields. In compact form, only the empty array's length (1) is not
        # zero.
        packed[start + 30 : start + 33 * count : 33] = b"\1" * count
    return packed


def _message_head(is_flexible: bool, topic_count: int) -> bytes:
    """The bytes between the correlation id and the first topic: tagged fields of the header, and the topic count."""
    return b"\0" + _uvarint(topic_count + 1) if is_flexible else _COUNT.pack(topic_count)


_MESSAGE_END = {False: bytes(4), True: bytes(5)}


@lru_cache(_LAYOUTS_MAX)
def _one_topic_layout(version: int, topic: bytes, count: int) -> tuple[Struct, bytes, int]:
    """The layout of a frame with one topic, the constant bytes after the correlation id, and the frame's size."""
    is_flexible = version >= _FLEXIBLE_SINCE
    head = _message_head(is_flexible, 1) + _topic_head(version, topic, count)
    layout = Struct(f">ii{len(head)}s{_partitions_format(version, count)}{len(_MESSAGE_END[is_flexible])}x")
    return layout, head, layout.size


@lru_cache(_LAYOUTS_MAX)
def _topic_layout(version: int, topic: bytes, count: int) -> tuple[Struct, bytes]:
    """The layout of a topic in a response, and the constant bytes before its partitions."""
    head = _topic_head(version, topic, count)
    return Struct(f">{len(head)}s{_partitions_format(version, count)}"), head


def _topic_head(version: int, topic: bytes, count: int) -> bytes:
    if version < _FLEXIBLE_SINCE:
        return _NAME_SIZE.pack(len(topic)) + topic + _COUNT.pack(count)
    if version < _TOPIC_IDS_SINCE:
        return _uvarint(len(topic) + 1) + topic + _uvarint(count + 1)
    return topic + _uvarint(count + 1)


def _partitions_format(version: int, count: int) -> str:
    """The `struct` format string for `count` partitions of a response.

    The fields are index, error code 0, base offset, log append time, log start offset and those of newer versions.
    """
    if version < 5:
        return "i2xqq" * count
    if version < 8:
        return "i2xqqq" * count
    if version < _FLEXIBLE_SINCE:
        return "i2xqqq6x" * count
    return "i2xqqq3x" * count + "x"


def _uvarint(value: int) -> bytes:
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)
