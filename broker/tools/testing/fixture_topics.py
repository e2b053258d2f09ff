"""The topics that fixtures have created for several tests, so that no reset deletes them unasked."""

from __future__ import annotations

from collections.abc import Callable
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
        # The name of the fixture, by topic.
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

    def refuse_deletion(self, is_needed: Callable[[str], bool]) -> None:
        """Raises ClusterError if a fixture that `is_needed` has topics. Its tests would get auto-created ones."""
        present = self.present() if self._creators else None
        for fixture in filter(is_needed, sorted(set(self._creators.values()))):
            created = {topic for topic, each in self._creators.items() if each == fixture}
            if lost := sorted(created if present is None else created & present):
                raise ClusterError(
                    f"the reset would delete {', '.join(lost)}, which the fixture {fixture} has created for several "
                    "tests. To keep topics, use --millstream-keep-topics. To delete them, use "
                    "@pytest.mark.millstream_reset(keep_topics=False)"
                )

    def forget(self) -> None:
        """Call it before a reset that deletes all topics."""
        self._creators = {}
