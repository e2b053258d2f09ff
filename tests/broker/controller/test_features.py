"""Upgrades of feature levels: all nodes must support the new level, and no level is lowered."""

from __future__ import annotations

from collections.abc import Mapping

import pytest
from support.processes.images import after, cluster_of

from millstream.broker.controller.broker_registry import Registration, decide_registration
from millstream.broker.controller.features import FeatureUpdate, UpgradeType, decide_feature_updates
from millstream.broker.metadata import (
    METADATA_VERSION,
    NEWEST_LEVEL,
    SHARE_VERSION,
    SUPPORTED,
    TRANSACTION_VERSION,
    FeatureLevelRecord,
    FeatureRange,
    MetadataImage,
    MetadataRecord,
)
from millstream.broker.metadata.features import FIRST_LEVEL
from millstream.protocol.errors import ErrorCode, KafkaError

OLD = {"kraft.version": (1, 1), METADATA_VERSION: (FIRST_LEVEL, FIRST_LEVEL)}

Others = Mapping[int, Mapping[str, FeatureRange] | None]
UPGRADE, SAFE, UNSAFE = UpgradeType


def at_level(level: int) -> MetadataImage:
    return after(cluster_of(3), [FeatureLevelRecord(METADATA_VERSION, level)])


def decide(
    image: MetadataImage, name: str, level: int, how: int = UPGRADE, others: Others | None = None
) -> list[MetadataRecord]:
    others = {2: SUPPORTED, 3: SUPPORTED} if others is None else others
    return decide_feature_updates(image, [FeatureUpdate(name, level, how)], node_id=1, others=others)


def refusal(image: MetadataImage, name: str, level: int, how: int = UPGRADE, others: Others | None = None) -> str:
    with pytest.raises(KafkaError) as refused:
        decide(image, name, level, how, others)
    assert refused.value.code is ErrorCode.INVALID_UPDATE_VERSION
    return refused.value.message or ""


def test_level_is_raised_when_all_nodes_support_it() -> None:
    image = cluster_of(3)
    assert decide(image, METADATA_VERSION, NEWEST_LEVEL) == [FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL)]
    assert decide(at_level(NEWEST_LEVEL), METADATA_VERSION, NEWEST_LEVEL, how=SAFE) == []


def test_level_is_not_raised_when_one_node_does_not_support_it() -> None:
    old = refusal(cluster_of(3), METADATA_VERSION, NEWEST_LEVEL, others={2: SUPPORTED, 3: OLD})
    assert old.endswith(f"Node 3 only supports versions {FIRST_LEVEL}-{FIRST_LEVEL}")
    lacking = refusal(cluster_of(3), METADATA_VERSION, NEWEST_LEVEL, others={2: {"kraft.version": (1, 1)}})
    assert lacking.endswith("Node 2 does not support this feature.")


def test_kafkas_feature_that_is_always_off_can_be_turned_off() -> None:
    assert decide(at_level(NEWEST_LEVEL), "eligible.leader.replicas.version", 0, SAFE) == []


def test_level_is_not_raised_when_the_supported_levels_of_a_node_are_unknown() -> None:
    assert "Node 3 is not connected" in refusal(cluster_of(3), METADATA_VERSION, NEWEST_LEVEL, others={3: None})
    assert decide(at_level(NEWEST_LEVEL), METADATA_VERSION, NEWEST_LEVEL, others={3: None}) == []


@pytest.mark.parametrize(
    ("name", "level", "how", "words"),
    [
        (METADATA_VERSION, 99, UPGRADE, f"Local controller 1 only supports versions {FIRST_LEVEL}-{NEWEST_LEVEL}"),
        ("eligible.leader.replicas.version", 1, UPGRADE, "Local controller 1 does not support this feature."),
        (
            "eligible.leader.replicas.version",
            1,
            UPGRADE,
            "transaction.version, group.version, share.version, streams.version: name one of them, not a release",
        ),
        ("no.such.version", 0, SAFE, "Feature no.such.version not found."),
        (METADATA_VERSION, -1, UPGRADE, "A feature version cannot be less than 0."),
        (METADATA_VERSION, NEWEST_LEVEL, 0, "The controller does not support the given upgrade type."),
        (METADATA_VERSION, FIRST_LEVEL, UPGRADE, "without setting the upgrade type to either safe or unsafe downgrade"),
        (METADATA_VERSION, FIRST_LEVEL, SAFE, "Refusing to perform the requested downgrade"),
        (METADATA_VERSION, FIRST_LEVEL, UNSAFE, "Unsafe metadata downgrade is not supported in this version."),
        ("kraft.version", 0, SAFE, "Local controller 1 only supports versions 1-1"),
    ],
)
def test_invalid_update_is_refused_with_kafkas_message(name: str, level: int, how: int, words: str) -> None:
    assert words in refusal(at_level(NEWEST_LEVEL), name, level, how)


def test_transaction_version_can_be_lowered() -> None:
    image = after(cluster_of(3), [FeatureLevelRecord(TRANSACTION_VERSION, 2)])
    assert decide(image, TRANSACTION_VERSION, 0, SAFE) == [FeatureLevelRecord(TRANSACTION_VERSION, 0)]
    assert "without setting the upgrade type" in refusal(image, TRANSACTION_VERSION, 1, UPGRADE)


@pytest.mark.parametrize("how", [SAFE, UNSAFE])
def test_share_version_with_dead_letters_is_not_lowered(how: int) -> None:
    image = after(cluster_of(3), [FeatureLevelRecord(SHARE_VERSION, 2)])
    assert "wait for a dead letter" in refusal(image, SHARE_VERSION, 1, how)
    assert "wait for a dead letter" in refusal(image, SHARE_VERSION, 0, how)
    image = after(cluster_of(3), [FeatureLevelRecord(SHARE_VERSION, 1)])
    assert decide(image, SHARE_VERSION, 0, how) == [FeatureLevelRecord(SHARE_VERSION, 0)]


def test_transaction_version_is_not_raised_when_one_node_does_not_support_it() -> None:
    old = {2: SUPPORTED, 3: OLD}
    assert "Node 3 does not support this feature" in refusal(cluster_of(3), TRANSACTION_VERSION, 2, others=old)


def test_downgrade_is_refused_when_the_level_is_newer() -> None:
    assert "Can't downgrade to a newer version." in refusal(cluster_of(1), METADATA_VERSION, NEWEST_LEVEL, SAFE)


def test_no_update_is_applied_when_one_of_them_is_invalid() -> None:
    updates = [FeatureUpdate(METADATA_VERSION, NEWEST_LEVEL, UPGRADE), FeatureUpdate("nonsense", 1, UPGRADE)]
    with pytest.raises(KafkaError, match="nonsense"):
        decide_feature_updates(cluster_of(1), updates, node_id=1, others={})


def test_registration_is_refused_when_the_broker_does_not_support_a_finalized_level() -> None:
    old = Registration(2, b"n" * 16, {"PLAINTEXT": ("h", 9092)}, features=OLD)
    with pytest.raises(
        KafkaError, match=f"does not support finalized version {NEWEST_LEVEL} of metadata.version"
    ) as no:
        decide_registration(at_level(NEWEST_LEVEL), old, has_valid_session=False)
    assert no.value.code is ErrorCode.UNSUPPORTED_VERSION


def test_registration_stores_the_supported_levels_of_the_broker() -> None:
    new = Registration(4, b"n" * 16, {"PLAINTEXT": ("h", 9092)}, features=SUPPORTED)
    image = at_level(NEWEST_LEVEL)
    records, _ = decide_registration(image, new, has_valid_session=False)
    assert after(image, records).brokers[4].features == dict(SUPPORTED)
