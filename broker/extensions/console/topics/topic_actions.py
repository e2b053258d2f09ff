"""Changes of topics, with their effects. The parameters of each function come from a form."""

from __future__ import annotations

from http import HTTPStatus

from millstream.broker.amounts import plain_duration
from millstream.broker.extensions.console.confirmation import (
    Effect,
    Form,
    confirm,
    is_from_page,
    require_name,
)
from millstream.broker.extensions.console.gateway.partition_logs import LogReader
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_TOPIC_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor, check
from millstream.broker.extensions.console.groups.group_views import GroupReader, lag_text
from millstream.broker.extensions.console.parameters import pairs_of, whole_number
from millstream.broker.extensions.console.rendering.layout import at_least
from millstream.broker.extensions.console.topics.retention import topic_retention
from millstream.broker.extensions.console.topics.setting_losses import Comparison, settings_effect
from millstream.broker.extensions.console.topics.settings import SettingChange
from millstream.broker.metadata import TopicImage, name_some
from millstream.broker.network.http import HttpError
from millstream.broker.security import CREATE_TOPIC
from millstream.broker.state_topics import OWN_DEFAULTS, STATE_OF
from millstream.broker.text import count_text
from millstream.protocol.config_numbers import ResourceType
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
# How many groups a confirmation lists with their lag.
GROUPS_SHOWN = 10


async def create_topic(visitor: Visitor, form: Form) -> str:
    """Create a topic from a form. Returns its name."""
    name = form.get("name", "").strip()
    visitor.require(CREATE_TOPIC, name)
    # As in Kafka, the settings of topics have no spaces at their ends.
    settings = {key.strip(): value.strip() for key, value in pairs_of(form, "settings", "=")}
    if (retention := form.get("retention", "").strip()) and settings.setdefault("retention.ms", retention) != retention:
        raise HttpError(HTTPStatus.BAD_REQUEST, "the retention is also in the settings. Remove one of them")
    if retention.isdecimal():
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the retention needs a unit, such as {retention}d or {retention}h")
    topic = CreatableTopic(
        name=name,
        num_partitions=whole_number(form, "partitions", INT32_MAX) or DEFAULT,
        replication_factor=whole_number(form, "replicas", INT16_MAX) or DEFAULT,
        configs=[CreatableTopicConfig(name=key, value=plain_duration(key, value)) for key, value in settings.items()],
    )
    response = await visitor.call(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))
    check(response.topics[0])
    return name


async def change_topic_setting(visitor: Visitor, topic: TopicImage, form: Form, logs: LogReader) -> None:
    change = SettingChange.of(ResourceType.TOPIC, topic.name, form)
    if is_from_page(form):
        await change.send(visitor, validate_only=True)
        visitor.require(DESCRIBE_TOPIC_SETTINGS, topic.name)
        settings = visitor.view.topic_settings(topic.name)
        assert settings is not None
        defaults = {each.name: each.value for _, each in settings.with_defaults() if each.value is not None}
        after = {**defaults, **OWN_DEFAULTS.get(topic.name, {}), **change.applied_to(settings.own)}
        comparison = Comparison({**defaults, **settings.own}, after)
        losses, place = list(comparison.losses()), f"of {topic.name}"
        confirm(form, await settings_effect(visitor, logs, change, place, losses, [(topic, comparison)]))
    await change.send(visitor)


async def delete_topic(visitor: Visitor, topic: TopicImage, form: Form, logs: LogReader, groups: GroupReader) -> None:
    if is_from_page(form):
        confirm(form, await _deletion_effect(visitor, topic, logs, groups))
    require_name(form, topic.name)
    request = DeleteTopicsRequest(topics=[DeleteTopicState(name=topic.name)], timeout_ms=TIMEOUT_MS)
    check((await visitor.call(request)).responses[0])


async def _deletion_effect(visitor: Visitor, topic: TopicImage, logs: LogReader, groups: GroupReader) -> Effect:
    found, readers = (await logs.read([topic])).found, await groups.of_topic(visitor, topic.name)
    offsets = sum(log.end_offset - log.start_offset for log in found.values())
    losses = ["All messages and settings of the topic are deleted. Nobody can restore them.", *state_loss(topic.name)]
    if readers.groups:
        losses.append(f"These groups lose their offsets in it: {name_some([each.group for each in readers.groups])}.")
    return Effect(
        title=f"Delete the topic {topic.name}",
        button="Delete",
        losses=losses,
        basis=[topic.topic_id.hex(), len(topic.partitions)],
        counts=[
            f"Offsets in its {count_text(len(topic.partitions), 'partition')}: "
            f"{at_least(offsets, is_complete=len(found) == len(topic.partitions))}.",
            *[
                f"Offsets that {each.group} has not finished: {lag_text(each)}."
                for each in readers.groups[:GROUPS_SHOWN]
            ],
        ],
        amount=offsets,
        is_estimate=True,
        notes=readers.notes,
        name=topic.name,
    )


def state_loss(topic: str) -> list[str]:
    """The sentence for deleted messages of an internal topic."""
    return [f"This loses {STATE_OF[topic]}, which the cluster stores in {topic}."] if topic in STATE_OF else []


async def add_partitions(visitor: Visitor, topic: TopicImage, form: Form, logs: LogReader) -> None:
    count = whole_number(form, "partitions", INT32_MAX) or 0
    topics = [CreatePartitionsTopic(name=topic.name, count=count, assignments=None)]

    async def send(*, validate_only: bool) -> None:
        request = CreatePartitionsRequest(topics=topics, timeout_ms=TIMEOUT_MS, validate_only=validate_only)
        check((await visitor.call(request)).results[0])

    await send(validate_only=True)
    if is_from_page(form):
        confirm(form, _partitions_effect(visitor, topic, count))
    elif form.get("confirm") != topic.name and await _is_filled_and_compacted(visitor, topic, logs):
        raise HttpError(
            HTTPStatus.BAD_REQUEST,
            "nothing has changed, because keys would move to other partitions. If compaction is on, it then keeps "
            f"their old values for ever. To accept that, add confirm={topic.name}",
        )
    await send(validate_only=False)


async def _is_filled_and_compacted(visitor: Visitor, topic: TopicImage, logs: LogReader) -> bool:
    """True if that is unknown."""
    if (retention := topic_retention(visitor, topic.name)) is not None and not retention.is_compacted:
        return False
    found = (await logs.read([topic])).found
    return len(found) < len(topic.partitions) or any(log.start_offset < log.end_offset for log in found.values())


def _partitions_effect(visitor: Visitor, topic: TopicImage, count: int) -> Effect:
    present, retention = len(topic.partitions), topic_retention(visitor, topic.name)
    losses = [
        "Most keys get another partition, so consumers can read their new messages before their earlier ones.",
        "A consumer with auto.offset.reset=latest skips what a new partition gets before the consumer finds it.",
        "Partitions cannot be removed.",
    ]
    if retention is None or retention.is_compacted:
        losses.insert(1, "In a compacted topic, the earlier value of such a key stays, even after a tombstone.")
    if topic.name in STATE_OF:
        losses.insert(0, f"The cluster can no longer use {STATE_OF[topic.name]}.")
    title = f"Raise {topic.name} from {present:,} to {count:,} partitions"
    return Effect(title=title, button="Add the partitions", losses=losses)
