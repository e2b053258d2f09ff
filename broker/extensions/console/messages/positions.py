"""Offsets by partition as the value of a URL parameter, for example `0:120,1:99`.

Those of many partitions would not fit into the header of a request. They become `z` and the compressed differences
between neighbours, first of all partitions and then of all offsets.
"""

from __future__ import annotations

import re
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from itertools import accumulate, pairwise
from typing import NamedTuple

Positions = Mapping[int, int]

PLAIN_LENGTH_MAX = 1_500
UNPACKED_BYTES_MAX = 64 * 1024
# A browser sends a bookmark back in the head of a request, both in the address and in a header.
BOOKMARK_LENGTH_MAX = 6 * 1024
_PLAIN = re.compile(r"(\d{1,9}:\d{1,18}(,|$))*", re.ASCII)


class Bookmark(NamedTuple):
    """Where following a topic continues. The id tells the topic from a later one with its name.

    Its text lacks the positions if they are too many. They are then None."""

    topic_id: bytes
    positions: Positions | None

    def __str__(self) -> str:
        text = "" if self.positions is None else f"_{positions_text(self.positions)}"
        return self.topic_id.hex() + (text if len(text) <= BOOKMARK_LENGTH_MAX else "")

    @classmethod
    def parse(cls, text: str) -> Bookmark:
        """Raises ValueError."""
        topic_id, has_positions, positions = text.partition("_")
        return cls(bytes.fromhex(topic_id), parse_positions(positions) if has_positions else None)


def positions_text(positions: Positions) -> str:
    partitions = sorted(positions)
    plain = ",".join([f"{partition}:{positions[partition]}" for partition in partitions])
    if len(plain) <= PLAIN_LENGTH_MAX:
        return plain
    numbers = [0, *partitions, *[positions[partition] for partition in partitions]]
    steps = b",".join([b"%d" % (after - before) for before, after in pairwise(numbers)])
    return plain if len(steps) >= UNPACKED_BYTES_MAX else "z" + urlsafe_b64encode(zlib.compress(steps)).decode()


def parse_positions(text: str) -> dict[int, int]:
    """Raises ValueError."""
    if text.startswith("z"):
        text = _unpacked(text[1:])
    if not _PLAIN.fullmatch(text):
        raise ValueError("these are no positions")
    pairs = [pair.split(":") for pair in text.split(",") if pair]
    return {int(partition): int(offset) for partition, offset in pairs}


def _unpacked(text: str) -> str:
    unpacker = zlib.decompressobj()
    try:
        steps = unpacker.decompress(urlsafe_b64decode(text), UNPACKED_BYTES_MAX)
    except zlib.error as error:
        raise ValueError(str(error)) from None
    if not unpacker.eof or re.search(rb"[^,]{21}", steps):
        raise ValueError("the positions are incomplete or too long")
    numbers = list(accumulate(map(int, steps.split(b","))))
    half = len(numbers) // 2
    return ",".join([f"{one}:{offset}" for one, offset in zip(numbers[:half], numbers[half:], strict=True)])
