"""Quotas in the cluster metadata: changed with Kafka's validation, found by filters, and kept in snapshots."""

from __future__ import annotations

import dataclasses

import pytest
from support.processes.images import after

from millstream.broker.controller import QuotaChange, QuotaFilter
from millstream.broker.controller.client_quotas import decide_quota_changes
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    NEWEST_LEVEL,
    MetadataImage,
    decode_snapshot,
    encode_snapshot,
)
from millstream.broker.security import DEFAULT, QuotaEntity
from millstream.protocol.errors import ErrorCode

BEGIN = dataclasses.replace(EMPTY_IMAGE, features={METADATA_VERSION: NEWEST_LEVEL})
RATE = "producer_byte_rate"
ALICE = (("user", "alice"),)

Entity = tuple[tuple[str, str | None], ...]


def changed(image: MetadataImage, entity: Entity, **values: float | None) -> MetadataImage:
    records, errors = decide_quota_changes(image, [QuotaChange(entity, tuple(values.items()))])
    assert errors == [None]
    return after(image, records)


def test_quotas_are_set_changed_and_removed() -> None:
    image = changed(BEGIN, ALICE, producer_byte_rate=1000.0, request_percentage=12.5)
    image = changed(image, (("client-id", "app"), ("user", None)), consumer_byte_rate=5.0)
    image = changed(image, ALICE, producer_byte_rate=2000.0)
    assert image.client_quotas == {
        QuotaEntity("alice"): {RATE: 2000, "request_percentage": 12.5},
        QuotaEntity(DEFAULT, "app"): {"consumer_byte_rate": 5},
    }
    _, records = decode_snapshot(encode_snapshot(image))
    assert after(EMPTY_IMAGE, records).client_quotas == image.client_quotas

    image = changed(image, ALICE, producer_byte_rate=None, request_percentage=None, consumer_byte_rate=None)
    assert list(image.client_quotas) == [QuotaEntity(DEFAULT, "app")]


@pytest.mark.parametrize(
    ("entity", "key", "value"),
    [
        ((), RATE, 1.0),
        ((("user", ""),), RATE, 1.0),
        ((("team", "a"),), RATE, 1.0),
        ((("user", "a"), ("user", "b")), RATE, 1.0),
        ((("user", "a"), ("ip", "10.0.0.1")), RATE, 1.0),
        ((("ip", "10.0.0"),), "connection_creation_rate", 1.0),
        ((("ip", "10.0.0.1"),), RATE, 1.0),
        (ALICE, "connection_creation_rate", 1.0),
        (ALICE, "bytes", 1.0),
        (ALICE, "bytes", None),
        (ALICE, RATE, 0.0),
        (ALICE, RATE, -1.0),
        (ALICE, RATE, 1.5),
        (ALICE, RATE, float("nan")),
        (ALICE, "request_percentage", float("inf")),
    ],
)
def test_invalid_change_does_not_affect_others(entity: Entity, key: str, value: float | None) -> None:
    valid = QuotaChange((("user", "bob"),), ((RATE, 1.0),))
    records, errors = decide_quota_changes(BEGIN, [QuotaChange(entity, ((RATE, 7.0), (key, value))), valid])
    assert [error and error.code for error in errors] == [ErrorCode.INVALID_REQUEST, None]
    assert [record.entity for record in records] == [QuotaEntity("bob")]


@pytest.mark.parametrize(
    ("wanted", "loose", "strict"),
    [
        ({"user": "alice"}, ["alice", "alice/app"], ["alice"]),
        ({"user": None}, ["alice", "alice/app", "default"], ["alice", "default"]),
        ({"user": DEFAULT}, ["default"], ["default"]),
        ({"user": None, "client-id": "app"}, ["alice/app"], ["alice/app"]),
        ({"ip": None}, [], []),
        ({}, ["alice", "alice/app", "default"], []),
    ],
)
def test_filter_finds_entities(wanted: dict[str, str | None], loose: list[str], strict: list[str]) -> None:
    entities = {
        "alice": QuotaEntity("alice"),
        "alice/app": QuotaEntity("alice", "app"),
        "default": QuotaEntity(DEFAULT),
    }
    for is_strict, expected in ((False, loose), (True, strict)):
        quota_filter = QuotaFilter(wanted, strict=is_strict)
        assert [name for name, entity in entities.items() if quota_filter.matches(entity)] == expected
