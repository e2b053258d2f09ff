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

Positions = Mapping[int, int]

PLAIN_LENGTH_MAX = 1_500
UNPACKED_BYTES_MAX = 64 * 1024
_PLAIN = re.compile(r"(\d{1,9}:\d{1,18}(,|$))*", re.ASCII)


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
