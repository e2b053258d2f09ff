"""Validates and creates the missing topics of a set-up, many with one request."""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.client.topics import create_topics
from millstream.broker.extensions.setup.description import Topic
from millstream.broker.topic_names import SCHEMAS
from millstream.protocol.messages.topics import CreatableTopic, CreatableTopicConfig, CreatableTopicResult

BROKER_DEFAULT = -1
# Apache Kafka refuses a request that needs more than 10,000 metadata records: one for each partition and setting.
RECORDS_PER_REQUEST = 1000
# What a topic with the broker's number of partitions counts for.
ASSUMED_PARTITIONS = 20


def settings_of_new(topic: Topic) -> dict[str, str]:
    # With the broker's default policy, retention would delete the registered schemas.
    defaults = {"cleanup.policy": "compact"} if topic.name == SCHEMAS else {}
    return defaults | {name: setting.value for name, setting in topic.settings.items()}


class NewTopics:
    """Divides topics into requests. The first call for a topic sends its request, and later calls use the response."""

    def __init__(self, client: Client, topics: Iterable[Topic]) -> None:
        self._client = client
        self._request_of: dict[str, list[CreatableTopic]] = {}
        self._results: dict[tuple[str, bool], CreatableTopicResult] = {}
        request: list[CreatableTopic] = []
        records = 0
        for topic in topics:
            needed = (topic.partitions.number if topic.partitions else ASSUMED_PARTITIONS) + len(topic.settings)
            if records + needed > RECORDS_PER_REQUEST:
                request, records = [], 0
            request.append(_creatable(topic))
            records += needed
            self._request_of[topic.name] = request

    def create(self, topic: Topic, *, validate_only: bool) -> CreatableTopicResult:
        """Raises KafkaError if the broker refuses this topic."""
        if (topic.name, validate_only) not in self._results:
            for each in create_topics(self._client, self._request_of[topic.name], validate_only=validate_only):
                self._results[each.name, validate_only] = each
        result = self._results[topic.name, validate_only]
        check(result.error_code, result.error_message, about=f"topic {topic.name}")
        return result


def _creatable(topic: Topic) -> CreatableTopic:
    return CreatableTopic(
        name=topic.name,
        num_partitions=topic.partitions.number if topic.partitions else BROKER_DEFAULT,
        replication_factor=topic.replicas.number if topic.replicas else BROKER_DEFAULT,
        configs=[CreatableTopicConfig(name=name, value=value) for name, value in settings_of_new(topic).items()],
    )
