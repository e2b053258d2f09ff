"""Only compressed data that Kafka's Java consumers can read is accepted, because they cannot get past any other.

java_codecs.json has 257 compressed texts, as [codec, magic, description, [size, SHA-1] of Java's result or null,
whether it is damaged, base64]. Their writers: python-lz4, cramjam, lz4js, pierrec/lz4 and the lz4 command; CPython,
Node.js, Go, klauspost, pako, fflate and the gzip command; python-snappy, snappyjs, eapache and klauspost;
python-zstandard, klauspost and the zstd command. The rest was made by hand. Java is kafka-clients 4.4.0.
"""

from __future__ import annotations

import base64
import hashlib
import json
from pathlib import Path
from typing import NamedTuple

import pytest
from support.codecs import kafka_java

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import Compression, decompress
from millstream.protocol.records.legacy import with_standard_checksum


class Case(NamedTuple):
    codec: str
    magic: int
    name: str
    java: tuple[int, str] | None
    is_damaged: bool
    data: str


CASES = [Case(*row) for row in json.loads(Path(__file__).with_name("java_codecs.json").read_text())]


def unpack(case: Case) -> tuple[int, str] | None:
    """Returns (size, SHA-1), or None if the data is refused."""
    data = base64.b64decode(case.data)
    if case.codec == "lz4" and case.magic == 0:
        data = with_standard_checksum(data)
    try:
        unpacked = decompress(Compression[case.codec.upper()], data, decompressed_bytes_max=1 << 20)
    except KafkaError as error:
        assert error.code is ErrorCode.INVALID_RECORD
        return None
    return len(unpacked), hashlib.sha1(unpacked).hexdigest()


@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_compressed_data_is_read_like_java_does_or_refused(codec: str) -> None:
    cases = [case for case in CASES if case.codec == codec]

    # Java ignores some damage, such as bytes after the end. Other consumers do not, so it is refused.
    expected = {case.name: None if case.is_damaged or case.java is None else tuple(case.java) for case in cases}

    assert {case.name: unpack(case) for case in cases} == expected
    assert any(expected.values()) and not all(expected.values())


@pytest.mark.toolchain
def test_recorded_results_are_those_of_java() -> None:
    tool = kafka_java.missing_tool()
    if tool is not None:
        pytest.skip(f"Kafka's codecs need {tool}, which is not installed")
    recorded = ["error" if case.java is None else f"ok {case.java[0]} {case.java[1]}" for case in CASES]

    answers = kafka_java.unpack([(Compression[case.codec.upper()], case.magic, case.data) for case in CASES])

    assert ["error" if answer.startswith("error") else answer for answer in answers] == recorded
