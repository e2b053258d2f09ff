"""The compiled parsers and their sources give the same results, and an outdated build never runs."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import threading
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from urllib.request import urlopen

import pytest
from hypothesis import given
from hypothesis import strategies as st
from style.source_files import ROOT
from support.parsers import installed_parsers, source_parsers

from millstream import compiled
from millstream.protocol import IS_COMPILED, encode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Compression, Record, assemble, build_batch, compress, read_batch_header

INSTALLED, SOURCES = installed_parsers(), source_parsers()
needs_build = pytest.mark.skipif(not IS_COMPILED, reason="the parsers are not compiled")

FIELDS = st.none() | st.binary(max_size=70) | st.sampled_from([63, 64, 8191, 8192]).map(bytes)
TIMES = st.integers(0, 100) | st.integers(-(2**61), 2**61)
RECORDS = st.lists(st.tuples(TIMES, FIELDS, FIELDS, st.lists(st.tuples(st.text(max_size=70), FIELDS), max_size=3)))
# Single bytes, and the numbers at the limits of 32 and 64 bits.
PIECES = st.binary(max_size=2) | st.builds(
    lambda byte, count, last: bytes([byte] * count + [last]),
    st.sampled_from([0x80, 0xFE, 0xFF]),
    st.sampled_from([1, 2, 4, 5, 9, 10]),
    st.sampled_from([0, 1, 0x0F, 0x7F]),
)
DAMAGE = st.lists(st.tuples(st.integers(0, 12) | st.integers(0, 400), st.integers(0, 2), PIECES), max_size=3)
LIMITS = {32: [-(2**31), -1, 0, 1, 2**31 - 1], 64: [-(2**63), -1, 0, 2**63 - 1]}
HEADER_DAMAGE = st.fixed_dictionaries(
    {},
    optional={
        "base_offset": st.sampled_from(LIMITS[64]),
        "base_timestamp": st.sampled_from(LIMITS[64]),
        "record_count": st.sampled_from(LIMITS[32]),
        "last_offset_delta": st.sampled_from(LIMITS[32]),
        "attributes": st.integers(0, 127),
    },
)


def damaged(data, damage):
    for at, removed, piece in damage:
        at %= len(data) + 1
        data = data[:at] + piece + data[at + removed :]
    return data


@needs_build
@given(
    rows=RECORDS.filter(bool),
    codec=st.just(Compression.NONE) | st.sampled_from(Compression),
    damage=DAMAGE,
    header_damage=st.just({}) | HEADER_DAMAGE,
)
def test_both_return_the_same_result_or_error_for_a_batch(rows, codec, damage, header_damage):
    valid = build_batch([Record(offset, *fields) for offset, fields in enumerate(rows)])
    header = read_batch_header(valid)._replace(attributes=codec)._replace(**header_damage)
    batch = assemble(header, compress(codec, damaged(valid[61:], damage)))

    assert INSTALLED.read_batch(batch) == SOURCES.read_batch(batch)


@given(rows=RECORDS.filter(bool), damage=DAMAGE)
def test_skipping_headers_changes_no_other_field_and_no_error(rows, damage):
    valid = build_batch([Record(offset, *fields) for offset, fields in enumerate(rows)])

    read = INSTALLED.read_batch(assemble(read_batch_header(valid), damaged(valid[61:], damage)))

    whole = read["columns"]
    expected = [replace(each, headers=[]) for each in whole] if isinstance(whole, list) else whole
    assert read["columns without headers"] == expected


@needs_build
@given(
    version=st.integers(3, 13),
    topics=st.lists(st.lists(st.sampled_from([1, 30, 127, 200]), min_size=1, max_size=3), min_size=1, max_size=2),
    damage=DAMAGE,
)
def test_both_return_the_same_result_for_a_request(version, topics, damage):
    request = ProduceRequest(acks=1, timeout_ms=100)
    for sizes in topics:
        partitions = [PartitionProduceData(index=size, records=b"\4" * size) for size in sizes]
        request.topic_data.append(TopicProduceData(name="orders", partition_data=partitions))
    data = damaged(encode(request, version), damage)

    for place in [(data, 0, len(data)), (b"before" + data + bytes(9), 6, 6 + len(data))]:
        assert INSTALLED.read_request(*place, version) == SOURCES.read_request(*place, version)


@needs_build
@given(rows=RECORDS.filter(bool), key=st.binary(max_size=40))
def test_both_encode_the_same_records_and_hashes(rows, key):
    records = [Record(3 * index, *fields) for index, fields in enumerate(rows)]

    installed, source = (
        (each["records.encoding"].encode_records(records, 0, rows[0][0]), each["partitioner"].murmur2(key))
        for each in (INSTALLED.modules, SOURCES.modules)
    )

    assert installed == source


def test_parsers_are_compiled_when_a_compiler_is_present():
    """If this fails after a change of their sources, `scripts/test` compiles them again."""
    compiler = os.environ.get("CC", sysconfig.get_config_var("CC")).split()[0]
    if not shutil.which(compiler) or not Path(sysconfig.get_path("include"), "Python.h").exists():
        pytest.skip("needs a C compiler and Python's headers")
    is_wanted = not os.environ.get(compiled.NO_EXTENSIONS)

    assert {find_spec(name).origin.endswith(".so") for name in compiled.MODULES} == {is_wanted}
    assert is_wanted == IS_COMPILED


def test_every_file_with_types_belongs_to_a_compiled_module():
    found = [path.relative_to(ROOT) for folder in ("broker", "protocol") for path in (ROOT / folder).rglob("*.pxd")]

    assert {".".join(("millstream", *path.with_suffix("").parts)) for path in found} == set(compiled.MODULES)


@pytest.mark.parametrize("parser", ["walk", "outlines", "keys"])
def test_other_threads_run_while_a_long_batch_is_read(parser):
    """The interpreter passes its lock on only in Python code."""
    count, size_bytes = (3000, 1) if parser == "keys" else (30, 100_000)
    batch = build_batch([Record(offset, 0, b"key", bytes(size_bytes)) for offset in range(count)])
    header, block, calls = read_batch_header(batch), batch[61:], []

    def read():
        sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
        if parser == "walk":
            INSTALLED.walk.walk_records(block, 0, len(block), 30, 0)
        elif parser == "keys":
            cursor = INSTALLED.filtering.BatchCursor(0, 0)
            cursor.load(batch, -1, count)
            cursor.advance()
            cursor.map_keys(INSTALLED.key_table.KeyTable(1000, bytes(16), 0), False)
        else:
            INSTALLED.decoding.read_outlines(block, header)

    reader = threading.Thread(target=read)
    reader.start()
    reader.join()

    assert calls.count("let_other_threads_run") >= 10


@needs_build
@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "change", ["nothing", "records/walk.py", "produce_bytes.pxd", "a missing build", "a build for another system"]
)
def test_sources_run_when_the_build_is_outdated_or_incomplete(tmp_path, change):
    others = shutil.ignore_patterns("extensions", "tools", "raft", "wal", "__pycache__")
    protocol = shutil.copytree(ROOT / "millstream", tmp_path / "millstream", ignore=others) / "protocol"
    if change == "a missing build":
        for build in protocol.glob("produce_bytes.*.so"):
            build.unlink()
    elif change == "a build for another system":
        for build in protocol.glob("records/walk.*.so"):
            build.write_bytes(bytes(4096))
    elif change != "nothing":
        (protocol / change).write_text((protocol / change).read_text() + "# changed\n")
    code = "import millstream.protocol.records.walk as w, millstream.protocol as p; print(w.__file__, p.IS_COMPILED)"

    path, said = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, text=True).split()

    assert Path(path).is_relative_to(protocol)
    assert (Path(path).suffix, said) == ((".so", "True") if change == "nothing" else (".py", "False"))


# The tests of `compiled.MODULES`, and of their direct users.
TESTS = [
    "protocol/records",
    "protocol/test_compiled.py",
    "protocol/test_produce_bytes.py",
    "broker/log/test_append.py",
    "broker/log/test_append_plain.py",
    "broker/log/test_log_against_a_model.py",
    "broker/log/test_validation_limits.py",
    "broker/log/test_writing_in_parts.py",
    "broker/network",
    "broker/handlers/produce",
    "broker/partition/test_write_scheduler.py",
    "broker/partition/test_offset_waiters.py",
]


@pytest.mark.exhaustive
@needs_build
@pytest.mark.slow
def test_tests_of_compiled_modules_pass_with_the_sources(tmp_path):
    command = [sys.executable, "-m", "pytest", "-q", "-m", "not slow", f"--basetemp={tmp_path}"]
    command += [f"tests/{path}" for path in TESTS]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment.pop("CI", None)  # the tests that compare both forms must skip here

    run = subprocess.run(
        command, cwd=ROOT, env={**environment, compiled.NO_EXTENSIONS: "1"}, capture_output=True, text=True
    )

    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.exhaustive
@pytest.mark.parametrize("no_extensions", ["", "1"])
def test_version_start_and_metrics_say_which_parsers_run(tmp_path, monkeypatch, no_extensions):
    is_compiled = IS_COMPILED and not no_extensions
    if no_extensions:
        monkeypatch.setenv(compiled.NO_EXTENSIONS, no_extensions)
    command = [sys.executable, "-m", "millstream"]
    serve = ["serve", "--json", f"--data={tmp_path}", "--set=listeners=PLAINTEXT://127.0.0.1:0", "--set=admin.port=0"]

    version = subprocess.check_output([*command, "--version"], text=True)
    with subprocess.Popen([*command, *serve], stdout=subprocess.PIPE) as broker:
        try:
            ready = json.loads(broker.stdout.readline())
            with urlopen(f"{ready['console']}/metrics") as response:
                metrics = response.read().decode().splitlines()
        finally:
            broker.kill()

    assert version.endswith("(compiled: yes)\n" if is_compiled else "(compiled: no)\n")
    assert ready["compiled"] is is_compiled
    assert f"millstream_parsers_compiled {int(is_compiled)}" in metrics
