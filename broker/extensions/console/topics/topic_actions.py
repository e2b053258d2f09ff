"""Changes of topics. The parameters of each function come from a form."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.amounts import plain_duration
from millstream.broker.extensions.console.confirmation import require_name
from millstream.broker.extensions.console.gateway.visitor import Visitor, check
from millstream.broker.extensions.console.parameters import pairs_of, whole_number
from millstream.broker.metadata import TopicImage
from millstream.broker.security import CREATE_TOPIC
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreatableTopicConfig,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DeleteTopicState,
)

# As the number of partitions or replicas in CreateTopics, this means the broker's default.
DEFAULT = -1
TIMEOUT_MS = 15_000
# The largest replication factor and number of partitions that fit into the fields of a request.
INT16_MAX, INT32_MAX = 2**15 - 1, 2**31 - 1

Form = Mapping[str, str]


async def create_topic(visitor: Visitor, form: Form) -> str:
    """Create a topic from a form. Returns its name."""
    name = form.get("name", "").strip()
    visitor.require(CREATE_TOPIC, name)
    topic = CreatableTopic(
        name=name,
        num_partitions=whole_number(form, "partitions", INT32_MAX) or DEFAULT,
        replication_factor=whole_number(form, "replicas", INT16_MAX) or DEFAULT,
        # As in Kafka, the settings of topics have no spaces at their ends.
        configs=[
            CreatableTopicConfig(name=key.strip(), value=plain_duration(key, value.strip()))
            for key, value in pairs_of(form, "settings", "=")
        ],
    )
    response = await visitor.call(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))
    check(response.topics[0])
    return name


async def delete_topic(visitor: Visitor, topic: TopicImage, form: Form) -> None:
    require_name(form, topic.name)
    request = DeleteTopicsRequest(topics=[DeleteTopicState(name=topic.name)], timeout_ms=TIMEOUT_MS)
    check((await visitor.call(request)).responses[0])


async def add_partitions(visitor: Visitor, topic: TopicImage, form: Form) -> None:
    wanted = CreatePartitionsTopic(
        name=topic.name, count=whole_number(form, "partitions", INT32_MAX) or 0, assignments=None
    )
    response = await visitor.call(CreatePartitionsRequest(topics=[wanted], timeout_ms=TIMEOUT_MS))
    check(response.results[0])
