"""The tool kafka-features of Kafka 4.3: showing and raising feature levels."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
from support.toolchains.kafka_tools import Finished, KafkaTools

from millstream.broker.metadata import METADATA_VERSION, SUPPORTED

FIRST, NEWEST = SUPPORTED[METADATA_VERSION]
# What the tool shows for the oldest and for the newest level. It knows only Kafka's own levels, up to 31.
NAME_OF_FIRST, NAME_OF_NEWEST = "4.0-IV3", f"UNKNOWN {NEWEST}"

pytestmark = pytest.mark.toolchain
Tool = Callable[..., Finished]


# A feature of Kafka that this broker does not have.
MISSING = "eligible.leader.replicas.version"


@pytest.fixture
def features(kafka_tools: KafkaTools, bootstrap: str) -> Tool:
    return lambda *arguments, **how: kafka_tools.run(
        "kafka-features", "--bootstrap-server", bootstrap, *arguments, **how
    )


def described(features: Tool) -> dict[str, dict[str, str]]:
    """The output of `describe` by feature. The tool prints `Name: value` in columns."""
    rows = [dict(re.findall(r"(\w+): (.*?)(?=\s+\w+: |\s*$)", line)) for line in features("describe").lines]
    return {row.pop("Feature"): row for row in rows}


def test_describe_shows_finalized_and_supported_levels(features: Tool) -> None:
    found = described(features)
    assert found.keys() == {
        "metadata.version",
        "kraft.version",
        "transaction.version",
        "group.version",
        "share.version",
        "streams.version",
    }
    metadata_version = found["metadata.version"]
    # New clusters start with the newest level.
    assert metadata_version["FinalizedVersionLevel"] == metadata_version["SupportedMaxVersion"] == NAME_OF_NEWEST
    assert metadata_version["SupportedMinVersion"] == NAME_OF_FIRST
    assert int(metadata_version["Epoch"]) > 0
    assert found["kraft.version"]["FinalizedVersionLevel"] == "1"
    assert found["transaction.version"]["FinalizedVersionLevel"] == "2"
    assert found["group.version"]["FinalizedVersionLevel"] == "1"


def test_upgrade_succeeds_when_the_level_is_already_reached(features: Tool) -> None:
    done = features("upgrade", "--feature", f"metadata.version={NEWEST}")
    assert f"metadata.version was upgraded to {NEWEST}." in done.output
    tried = features("upgrade", "--feature", f"metadata.version={NEWEST}", "--dry-run")
    assert f"metadata.version can be upgraded to {NEWEST}." in tried.output


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (
            ("upgrade", "--feature", "metadata.version=99"),
            f"Local controller 1 only supports versions {FIRST}-{NEWEST}",
        ),
        (
            ("upgrade", "--feature", f"{MISSING}=1"),
            "Local controller 1 does not support this feature.",
        ),
        (("downgrade", "--feature", f"metadata.version={FIRST}"), "Refusing to perform the requested downgrade"),
        (
            ("downgrade", "--feature", f"metadata.version={FIRST}", "--unsafe"),
            "Unsafe metadata downgrade is not supported",
        ),
        (
            ("disable", "--feature", "no.such.version"),
            "Feature no.such.version not found.",
        ),
    ],
)
def test_invalid_feature_change_fails_with_the_reason(features: Tool, arguments: tuple[str, ...], words: str) -> None:
    refused = features(*arguments, succeeds=False)
    assert refused.status == 1
    assert words in refused.output + refused.errors
    assert "1 out of 1 operation(s) failed." in refused.output + refused.errors


def test_upgrade_to_a_release_fails_with_a_hint(features: Tool) -> None:
    """The tool requests all features of the release together, and some of them are not supported."""
    refused = features("upgrade", "--release-version", "4.1", succeeds=False)
    assert "name one of them, not a release (--feature metadata.version=N)" in refused.output + refused.errors
