"""Decisions about SCRAM credentials, with Kafka's error codes."""

from __future__ import annotations

import dataclasses

import pytest

from millstream.broker.controller.scram_credentials import UserChange, decide_scram_changes
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    NEWEST_LEVEL,
    MetadataDelta,
    MetadataImage,
    image_records,
)
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.scram import ScramCredentialUpsertion

SHA_256, SHA_512 = 1, 2
BEGIN = dataclasses.replace(EMPTY_IMAGE, features={METADATA_VERSION: NEWEST_LEVEL})


def upsertion(user: str, mechanism: int = SHA_256, iterations: int = 4096) -> ScramCredentialUpsertion:
    return ScramCredentialUpsertion(
        name=user, mechanism=mechanism, iterations=iterations, salt=b"salt", salted_password=b"p" * 32
    )


def after(image: MetadataImage, *changes: UserChange) -> MetadataImage:
    records, results = decide_scram_changes(image, changes)
    assert [result.error for result in results] == [None] * len(changes)
    delta = MetadataDelta(image)
    delta.replay_all(records)
    return delta.complete(image.metadata_offset + 1)


def test_credentials_are_added_replaced_and_deleted() -> None:
    both = after(BEGIN, UserChange("alice", upsertions=[upsertion("alice"), upsertion("alice", SHA_512)]))
    assert set(both.scram_credentials) == {(SHA_256, "alice"), (SHA_512, "alice")}
    one = after(both, UserChange("alice", [SHA_256], [upsertion("alice", SHA_512, 8192)]))
    assert {key: each.iterations for key, each in one.scram_credentials.items()} == {(SHA_512, "alice"): 8192}
    copy = MetadataDelta(EMPTY_IMAGE)
    copy.replay_all(image_records(one))
    assert copy.complete(one.metadata_offset) == one


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (UserChange("a", [SHA_256], [upsertion("a", SHA_256)]), ErrorCode.DUPLICATE_RESOURCE),
        (UserChange("a", upsertions=[upsertion("a"), upsertion("a")]), ErrorCode.DUPLICATE_RESOURCE),
        (UserChange("", upsertions=[upsertion("")]), ErrorCode.UNACCEPTABLE_CREDENTIAL),
        (UserChange("a", upsertions=[upsertion("a", iterations=4095)]), ErrorCode.UNACCEPTABLE_CREDENTIAL),
        (UserChange("a", upsertions=[upsertion("a", iterations=16385)]), ErrorCode.UNACCEPTABLE_CREDENTIAL),
        (UserChange("a", upsertions=[upsertion("a", 3)]), ErrorCode.UNSUPPORTED_SASL_MECHANISM),
        (UserChange("a", [0]), ErrorCode.UNSUPPORTED_SASL_MECHANISM),
        (UserChange("a", [SHA_256]), ErrorCode.RESOURCE_NOT_FOUND),
    ],
)
def test_invalid_change_of_one_user_does_not_affect_others(change: UserChange, code: ErrorCode) -> None:
    records, results = decide_scram_changes(BEGIN, [change, UserChange("bob", upsertions=[upsertion("bob")])])
    assert [result.error.code if result.error else None for result in results] == [code, None]
    assert len(records) == 1


def test_keys_are_not_in_the_representation_of_records() -> None:
    records, _ = decide_scram_changes(BEGIN, [UserChange("a", upsertions=[upsertion("a")])])
    assert "key" not in repr(records)
