"""The topics that fixtures have created for several tests, so that pytest can warn when a reset deletes them."""

from __future__ import annotations

from contextlib import suppress

from millstream.broker.client.errors import ClientError
from millstream.broker.metadata import SCHEMAS
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.host_process import ClusterError
from millstream.protocol import KafkaError


class FixtureTopics:
    """Compares the topics before and after each fixture, so it does not matter which client creates them."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        # What the cluster had before any fixture could use it.
        self.first = self.present()
        # A description of the fixture, by topic.
        self._creators: dict[str, str] = {}

    def present(self) -> set[str] | None:
        """The topics that a reset deletes. None if the cluster may not answer, because a test has ended nodes."""
        with suppress(ClientError, ClusterError, KafkaError):
            if self._cluster._running_nodes() == set(self._cluster.nodes):
                return set(self._cluster.topics()) - {SCHEMAS}
        return None

    def began(self, fixture: str, before: set[str] | None) -> None:
        """Note the topics that a fixture has added to those `before`. A fixture that it has called keeps its own."""
        if before is not None and (after := self.present()) is not None:
            self._creators = dict.fromkeys(after - before, fixture) | self._creators

    def ended(self, fixture: str) -> None:
        self._creators = {topic: each for topic, each in self._creators.items() if each != fixture}

    def take_warnings(self) -> list[str]:
        """Call it before a reset that deletes all topics. Returns a sentence for each fixture that loses topics."""
        creators, self._creators = self._creators, {}
        present = self.present() if creators else None
        lost: dict[str, list[str]] = {}
        for topic in sorted(creators.keys() if present is None else creators.keys() & present):
            lost.setdefault(creators[topic], []).append(topic)
        return [
            f"the reset has deleted {', '.join(topics)}, which {fixture} has created. To keep topics, use "
            "--millstream-keep-topics or @pytest.mark.millstream_reset(keep_topics=True)"
            for fixture, topics in lost.items()
        ]
