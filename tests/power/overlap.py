"""Makes the syncs of real nodes overlap, and finds the evidence in the journal that a power cut has left."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

from millstream.wal import OsFilesystem
from millstream.wal.segment_file import SEGMENT_HEADER_BYTES, later_frames, read_frames, read_segment_header

OVERLAPPED, BEHIND_A_GAP = "last frame overlapped another", "intact frame behind a torn one"


def slow_down_syncs(nodes: Iterable, directory: Path) -> None:
    library = directory / "uneven_syncs.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("uneven_syncs.c")], check=True)
    for node in nodes:
        node.environment = {**os.environ, "LD_PRELOAD": str(library)}


def signs_of_overlap(data_directory: Path) -> Iterator[str]:
    path = max((data_directory / "journal").glob("*.wal"))
    position, expected, has_overlapped = SEGMENT_HEADER_BYTES, int(path.stem), False
    with closing(OsFilesystem().open(str(path))) as file:
        salt = read_segment_header(file, str(path), expected).salt
        for frame in read_frames(file, salt, expected):
            has_overlapped = frame.header.durable_sequence < expected - 1
            position, expected = frame.end_position, frame.header.last_sequence + 1
        if has_overlapped:
            yield OVERLAPPED
        if any(later_frames(file, salt, position, expected)):
            yield BEHIND_A_GAP
