"""Compare the encoding and decoding of messages with kafka-python, for the APIs and versions that its client
supports.

It has 52 APIs. The APIs between brokers and those of share groups, streams groups, KIP-848 groups and delegation
tokens are compared with kio and Kafka's own code. Versions that Kafka 4.0 removed are compared with kafka-python's
older codec. That one lacks AlterReplicaLogDirs and WriteTxnMarkers, and is wrong for DescribeLogDirs requests (one
partition per topic).
"""

from __future__ import annotations

import pytest
from support.codecs import kafka_python
from support.codecs.generated import Generator, all_messages, versions_of

from millstream.protocol import decode, encode
from millstream.protocol.messages.api_versions import ApiVersionsResponse
from millstream.protocol.schema import Message

ROUNDS = 4
KNOWN = [cls for cls in all_messages() if cls.__name__ in kafka_python.classes()]


@pytest.mark.exhaustive
@pytest.mark.parametrize("cls", KNOWN, ids=lambda cls: cls.__name__)
def test_messages_are_encoded_and_decoded_like_kafka_python_does(cls: type[Message]) -> None:
    for version in versions_of(cls):
        if not kafka_python.knows(cls, version):
            continue
        for round in range(ROUNDS):
            message = Generator((cls.__name__, version, round)).message(cls, version)
            if isinstance(message, ApiVersionsResponse):
                message.error_code = 0  # it treats any other code as UNSUPPORTED_VERSION and continues in v0
            encoded = encode(message, version)
            theirs = kafka_python.read(cls, version, encoded)
            assert kafka_python.difference(message, theirs, version) is None, (version, message)
            written = kafka_python.write(theirs, version)
            assert written == encoded, (version, message)
            assert decode(cls, version, written) == message, version


def test_comparison_covers_all_client_apis_of_kafka_python() -> None:
    assert len(KNOWN) == len(kafka_python.classes())
    assert sum(kafka_python.knows(cls, version) for cls in KNOWN for version in versions_of(cls)) > 300


WRONG_IN_THE_OLDER_CODEC = {"DescribeLogDirsRequest"}


def removed_in_kafka_4() -> list[tuple[type[Message], int]]:
    return [
        (cls, version)
        for cls in KNOWN
        if cls.__name__ not in WRONG_IN_THE_OLDER_CODEC
        for version in versions_of(cls)
        if not kafka_python.knows(cls, version) and (cls.__name__, version) in kafka_python.hand_written_classes()
    ]


@pytest.mark.parametrize(("cls", "version"), removed_in_kafka_4(), ids=lambda value: getattr(value, "__name__", value))
def test_versions_removed_in_kafka_4_are_encoded_like_in_the_older_codec(cls: type[Message], version: int) -> None:
    theirs = kafka_python.hand_written_classes()[cls.__name__, version]
    for round in range(ROUNDS):
        message = Generator((cls.__name__, version, round)).message(cls, version)
        encoded = encode(message, version)
        read = theirs.decode(encoded)
        values = [leaf for name in read.SCHEMA.names for leaf in kafka_python.flat(getattr(read, name))]
        assert values == kafka_python.flat_fields(message, version), message
        assert read.encode() == encoded, message


def test_older_codec_covers_the_versions_that_old_clients_send() -> None:
    compared = {(cls.__name__, version) for cls, version in removed_in_kafka_4()}
    produce = {(f"Produce{kind}", version) for kind in ("Request", "Response") for version in range(3)}
    fetch = {(f"Fetch{kind}", version) for kind in ("Request", "Response") for version in range(4)}
    others = {("ListOffsetsRequest", 0), ("OffsetCommitRequest", 1), ("CreateTopicsRequest", 0)}
    assert produce | fetch | others <= compared
