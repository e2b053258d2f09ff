"""What a simulated disk contains of a partition. It is read without the node, and without causing disk operations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from millstream.protocol import TopicPartition
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import LOG_OVERHEAD, iterate_batches, read_batch_header, verify_crc
from simulation.faults.stored_files import contents
from simulation.invariants.run_result import name_of
from simulation.machines.broker import DATA_DIRECTORY, records_in
from simulation.machines.filesystem import SimulatedFilesystem

LEFTOVER_SUFFIXES = ("-stray", "-stray.new", ".damaged", ".set-aside", ".kept", ".tmp")
# No repair leaves this file. A checkpoint does on a full disk, and the next one overwrites it.
CHECKPOINT_SUFFIX = "-checkpoint.tmp"


class StoredBatch(NamedTuple):
    """`values` is empty if the batch is corrupt."""

    path: str
    position: int
    data: bytes
    values: tuple[bytes | None, ...]


def stored_batches(disk: SimulatedFilesystem, partition: TopicPartition) -> Iterator[StoredBatch]:
    """The batches in the partition's directory, and in its former directories."""
    for directory_name, directory in disk.names.directory(DATA_DIRECTORY).visible.items():
        if directory_name.partition(".")[0] == name_of(partition):
            for name, file in directory.visible.items():
                if ".log" in name:
                    yield from _batches_in(f"{DATA_DIRECTORY}/{directory_name}/{name}", bytes(file.visible))


def _batches_in(path: str, segment: bytes) -> Iterator[StoredBatch]:
    with suppress(KafkaError):  # a torn end
        for position, header in iterate_batches(segment):
            data = segment[position : position + LOG_OVERHEAD + header.batch_length]
            yield StoredBatch(path, position, data, _values(data))


@lru_cache(maxsize=1000)
def _values(batch: bytes) -> tuple[bytes | None, ...]:
    try:
        verify_crc(batch, 0, read_batch_header(batch, 0))
    except KafkaError:
        return ()
    return tuple(record.value for record in records_in(batch))


def leftovers(disk: SimulatedFilesystem) -> dict[str, int]:
    """The sizes of all that is set aside or temporary, by path in the data directory. Empty files are left out."""
    sizes: Counter[str] = Counter()
    for path, data in contents(disk).items():
        name = path.removeprefix(f"{DATA_DIRECTORY}/")
        if name.partition("/")[0].endswith(LEFTOVER_SUFFIXES):
            name = name.partition("/")[0]
        if name.endswith(LEFTOVER_SUFFIXES) and data and not name.endswith(CHECKPOINT_SUFFIX):
            sizes[name] += len(data)
    return dict(sizes)
