"""Feeds damaged batches and produce requests to the compiled parsers, with AddressSanitizer and UBSan.

    scripts/soak parsers --minutes 60

Needs Linux and gcc. It compiles the parsers in a temporary directory. Every input is also given to their sources, and
both must return the same. An input that causes a new combination of errors is kept, and is damaged further.

Exit status 1 means a finding. The same `--seed` repeats it; make it a test in tests/protocol.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# The process with the sanitizers has only its build in PYTHONPATH.
sys.path.insert(0, str(ROOT / "tests"))

from support.parsers import Parsers, installed_parsers, source_parsers  # noqa: E402

from millstream.broker.tools.bench.events import make_event  # noqa: E402
from millstream.protocol import IS_COMPILED, encode  # noqa: E402
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData  # noqa: E402
from millstream.protocol.records import (  # noqa: E402
    RECORD_BATCH_HEADER_SIZE,
    BatchHeader,
    Compression,
    Record,
    assemble,
    build_batch,
    compress,
    read_batch_header,
)
from millstream.protocol.records.varint import encode_varint  # noqa: E402

SANITIZERS = "-fsanitize=address,undefined -fno-sanitize-recover=all -fno-wrapv"
KEPT_MAX = 2000
REPORT_EVERY_S = 60
LIMITS_32 = (-(2**31), -2, -1, 0, 1, 63, 64, 8191, 8192, 2**31 - 1)
LIMITS_64 = (*LIMITS_32, 2**31, 2**32, -(2**63), 2**63 - 1)
PIECES = (
    *map(encode_varint, LIMITS_64),
    *(number.to_bytes(4, signed=True) for number in LIMITS_32),
    *(bytes([byte] * count + [last]) for byte in (128, 255) for count in (1, 2, 4, 5, 9, 10) for last in (0, 127)),
)
HEADER_FIELDS = {
    "base_offset": LIMITS_64,
    "base_timestamp": LIMITS_64,
    "max_timestamp": LIMITS_64,
    "record_count": LIMITS_32,
    "last_offset_delta": LIMITS_32,
    "attributes": range(128),
}


class Fuzzer:
    def __init__(self, seed: int, compiled: Parsers, sources: Parsers) -> None:
        self.executions = 0
        self.current: object = None
        self.outcomes: set[str] = set()
        self._random = random.Random(seed)
        self._compiled, self._sources = compiled, sources
        self._kept: list[tuple[BatchHeader, bytes]] = []

    def try_batch(self) -> None:
        rng = self._random
        header, block = rng.choice(self._kept) if self._kept and rng.random() < 0.5 else self._valid_batch()
        block = self._damaged(block)
        if rng.random() < 0.15:
            name = rng.choice(list(HEADER_FIELDS))
            header = header._replace(**{name: rng.choice(HEADER_FIELDS[name])})
        if rng.random() < 0.1:
            codec = rng.choice(list(Compression))
            packed = compress(codec, block)
            batch = assemble(header._replace(attributes=codec), rng.choice([packed, self._damaged(packed)]))
        else:
            batch = assemble(header, block)
        self.current = batch
        found = self._compiled.read_batch(batch)
        assert found == self._sources.read_batch(batch), "the compiled parsers and their sources differ"
        _check_agreement(read_batch_header(batch), found)
        outcome = "|".join([_kind_of(each) for each in found.values()])
        if outcome not in self.outcomes and len(self._kept) < KEPT_MAX:
            self._kept.append((header, block))
        self.outcomes.add(outcome)
        self.executions += 1

    def try_request(self) -> None:
        rng = self._random
        request = ProduceRequest(acks=1, timeout_ms=100)
        for _ in range(rng.choice((1, 1, 2))):
            sizes = rng.choices((1, 23, 126, 127, 300), k=rng.choice((1, 1, 3)))
            partitions = [PartitionProduceData(index=size, records=b"\4" * size) for size in sizes]
            request.topic_data.append(TopicProduceData(name="t" * rng.choice((1, 126)), partition_data=partitions))
        version = rng.randint(3, 13)
        valid, before = encode(request, version), rng.randbytes(rng.choice((0, 9)))
        for _ in range(4):
            data = before + self._damaged(valid)
            self.current = arguments = (data + rng.choice((b"", valid)), len(before), len(data), version)
            found = self._compiled.read_request(*arguments)
            assert found == self._sources.read_request(*arguments), "the compiled readers and their sources differ"
            for _, _, start, end, _ in found[2] if found else ():
                assert len(before) < start < end <= len(data), "beyond the request"
            self.executions += 1

    def _valid_batch(self) -> tuple[BatchHeader, bytes]:
        rng = self._random

        def field() -> bytes | None:
            return None if rng.random() < 0.2 else bytes([rng.randrange(256)]) * rng.choice((0, 1, 2, 5, 63, 64))

        records = []
        for offset in range(rng.choices((1, 2, 3, 66), (60, 25, 14, 1))[0]):
            timestamp = rng.choice((0, 1, 64, 2**40))
            if rng.random() < 0.05:
                records.append(Record(offset, timestamp, *make_event(offset)))
            else:
                headers = [("h" * rng.choice((0, 1, 64)), field()) for _ in range(rng.choice((0, 0, 1, 3)))]
                value = bytes(rng.choice((8180, 8192))) if rng.random() < 0.02 else field()
                records.append(Record(offset, timestamp, field(), value, headers))
        batch = build_batch(records)
        return read_batch_header(batch), batch[RECORD_BATCH_HEADER_SIZE:]

    def _damaged(self, data: bytes) -> bytes:
        rng = self._random
        for _ in range(rng.choice((0, 1, 1, 1, 2, 4))):
            at = rng.randint(0, min(len(data), rng.choice((12, 40, len(data)))))
            piece = rng.choice((rng.randbytes(1), bytes([rng.randrange(8)]), rng.choice(PIECES), b""))
            # Mostly as many bytes as are put in, so that the size of the record stays right.
            removed = rng.choice((len(piece), len(piece), len(piece), 0, 1, len(data)))
            data = data[:at] + piece + data[at + removed :]
        return data


def _is_error(outcome: Any) -> bool:
    return isinstance(outcome, tuple) and isinstance(outcome[0], type)


def _kind_of(outcome: Any) -> str:
    return re.sub(r"-?\d+", "", outcome[2]) if _is_error(outcome) else str(bool(outcome))


def _check_agreement(header: BatchHeader, found: dict[str, Any]) -> None:
    """What the broker accepts, it must be able to decode."""
    records = found["records"]
    if found["plain"]:
        assert not _is_error(records), "a plain batch cannot be decoded"
        assert [each.offset for each in records] == list(range(header.record_count)), "a plain batch has wrong offsets"
        assert max([each.timestamp for each in records]) == header.max_timestamp, "a plain batch has a wrong timestamp"
    if not header.attributes & 7:
        assert _is_error(records) == _is_error(found["outlines"]), "records and outlines differ"
        if not _is_error(records) and header.record_count == header.last_offset_delta + 1:
            assert not _is_error(found["walk"]), "valid records are refused"


def fuzz(seed: int, seconds: float) -> int:
    compiled = installed_parsers()
    assert IS_COMPILED and not Path(compiled.walk.__file__).is_relative_to(ROOT), "the build with sanitizers runs"
    fuzzer = Fuzzer(seed, compiled, source_parsers())
    end, report_at = time.monotonic() + seconds, 0.0
    try:
        while (now := time.monotonic()) < end:
            for _ in range(100):
                for _ in range(8):
                    fuzzer.try_batch()
                fuzzer.try_request()
            if now >= report_at:
                report_at = now + REPORT_EVERY_S
                _report(seed, fuzzer)
    except KeyboardInterrupt:
        pass
    except BaseException:
        print(f"input {fuzzer.executions + 1} of seed {seed}: {fuzzer.current!r}")
        raise
    _report(seed, fuzzer)
    return 0


def _report(seed: int, fuzzer: Fuzzer) -> None:
    print(
        f"seed {seed}: {fuzzer.executions:,} inputs, {len(fuzzer.outcomes)} different outcomes, "
        f"{time.process_time() / 60:.1f} CPU minutes, no finding",
        flush=True,
    )


def run_with_sanitizers(seed: int, minutes: float) -> int:
    if not shutil.which("gcc") or sys.platform != "linux":
        sys.exit("the fuzzer needs Linux and gcc")
    library = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], text=True).strip()
    with tempfile.TemporaryDirectory() as directory:
        shutil.copytree(ROOT / "millstream", f"{directory}/millstream", ignore=shutil.ignore_patterns("*.so"))
        build = [sys.executable, "setup.py", "--quiet", "build_ext", "-b", directory, "-t", f"{directory}/temporary"]
        subprocess.run(build, cwd=ROOT, env={**os.environ, "CC": "gcc", "CFLAGS": SANITIZERS}, check=True)
        environment = {
            **os.environ,
            "PYTHONPATH": directory,
            "PYTHONMALLOC": "malloc",  # the sanitizer does not see the objects in Python's own pools
            "LD_PRELOAD": library,
            "ASAN_OPTIONS": "detect_leaks=0:malloc_context_size=0",  # the interpreter does not free everything
        }
        command = [sys.executable, __file__, f"--seed={seed}", f"--minutes={minutes}", "--is-built"]
        return int(subprocess.run(command, env=environment).returncode != 0)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    parser.add_argument("--minutes", type=float, default=10.0, help="how long it runs after the build")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9))
    parser.add_argument("--is-built", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.is_built:
        return fuzz(arguments.seed, arguments.minutes * 60)
    return run_with_sanitizers(arguments.seed, arguments.minutes)


if __name__ == "__main__":
    sys.exit(main())
