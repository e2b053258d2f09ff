"""Whether a compacted copy and its source have the same history. Here, both are topics of one cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.exhaustive import mostly_exhaustive
from support.mirrors import connected
from support.processes.confluent import create_topic, deliver, producer

import millstream
from millstream.broker.extensions.mirrors.incoming.compacted_history import Side, have_same_history

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as running:
        yield running


def write(cluster: millstream.Cluster, topic: str, keys: str) -> None:
    """One record for each letter. Its value says how often the key was there before."""
    create_topic(cluster.bootstrap, topic, configs={"cleanup.policy": "compact"})
    client = producer(cluster.bootstrap, linger_ms=0)
    for number, key in enumerate(keys):
        record = {"key": key.encode(), "value": b"%d" % keys[:number].count(key), "timestamp": 1_700_000_000_000}
        deliver(client, topic, [record])


@pytest.mark.parametrize(
    ("source", "copy", "is_same"),
    mostly_exhaustive(
        [
            ("abc", "abc", True),
            ("abcc", "abc", True),
            ("abcabcx", "abc", True),  # nothing is left of what was copied
            ("abd", "abc", False),
            ("axxx", "abc", False),  # compaction hides the other records, but b and c would live on here
            ("axxxc", "abc", False),
            ("axxxcb", "abc", True),  # every key has the same newest value when the copy goes on
            ("abc", "axx", False),
            ("ab", "abc", False),
        ],
        by_default=2,
    ),
)
def test_same_history_is_recognized_after_a_compaction(
    source: str, copy: str, is_same: bool, cluster: millstream.Cluster
) -> None:
    names = f"source-{source}-{copy}", f"copy-{source}-{copy}"
    for name, keys in zip(names, (source, copy), strict=True):
        write(cluster, name, keys)
    cluster.compact()
    with connected(cluster.bootstrap) as client:
        sides = [Side(client, (name, 0)) for name in names]
        assert have_same_history(sides[0], sides[1], len(copy)) is is_same
