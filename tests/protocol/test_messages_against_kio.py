"""Compare the encoding and decoding of messages with kio, which has a class for every message of Kafka 4.1 to 4.3.

kio does not have the versions that Kafka 4.0 removed, nor the records of internal topics. Those are compared with
Kafka's own code.
"""

from __future__ import annotations

import pytest
from support.codecs import kio_codec
from support.codecs.generated import Generator, all_messages, versions_of

from millstream.protocol import decode, encode
from millstream.protocol.schema import Message

ROUNDS = 3
pytestmark = pytest.mark.exhaustive


@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_messages_are_encoded_and_decoded_like_kio_does(cls: type[Message]) -> None:
    for version in versions_of(cls):
        entity = kio_codec.entity(cls, version)
        if entity is None:
            continue
        for round in range(ROUNDS):
            message = Generator((cls.__name__, version, round), tame=True).message(cls, version)
            encoded = encode(message, version)
            theirs, size = kio_codec.read(entity, encoded)
            assert size == len(encoded), (version, message)
            assert kio_codec.difference(message, theirs, version) is None, (version, message)
            written = kio_codec.write(theirs)
            assert written == encoded, (version, message)
            assert decode(cls, version, written) == message, version


def test_comparison_covers_almost_all_messages() -> None:
    known = [(cls, version) for cls in all_messages() for version in versions_of(cls) if kio_codec.entity(cls, version)]
    assert len({cls for cls, _ in known}) > 160
    assert len(known) > 580
