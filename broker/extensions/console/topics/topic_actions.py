"""Changes of topics, with their effects. The parameters of each function come from a form."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from http import HTTPStatus

from millstream.broker.extensions.console.confirmation import (
    Effect,
    Form,
    confirm,
    effect_of,
    is_from_page,
    require_name,
)
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_TOPIC_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_views import GroupReader, lag_text
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import INT16_MAX, INT32_MAX, pairs_of, whole_number
from millstream.broker.extensions.console.topics.settings import SettingChange
from millstream.broker.metadata import TopicImage, name_some
from millstream.broker.network.http import HttpError
from millstream.broker.operations.settings import warn_of_settings
from millstream.broker.operations.topics import BROKER_DEFAULT, Deletion, NewTopic, plan_deletion, plan_growth
from millstream.broker.security import CREATE_TOPIC
from millstream.broker.text.amounts import plain_duration
from millstream.protocol.config_numbers import ResourceType

TIMEOUT_S = 15.0
# How many groups a confirmation lists with their lag.
GROUPS_SHOWN = 10

Warn = Callable[[str], None]


async def create_topic(visitor: Visitor, form: Form, warn: Warn) -> str:
    """Create a topic from a form. Returns its name."""
    name = form.get("name", "").strip()
    visitor.require(CREATE_TOPIC, name)
    # As in Kafka, the settings of topics have no spaces at their ends.
    settings = {key.strip(): value.strip() for key, value in pairs_of(form, "settings", "=")}
    if (retention := form.get("retention", "").strip()) and settings.setdefault("retention.ms", retention) != retention:
        raise HttpError(HTTPStatus.BAD_REQUEST, "the retention is also in the settings. Remove one of them")
    if retention.isdecimal():
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the retention needs a unit, such as {retention}d or {retention}h")
    topic = NewTopic(
        name,
        whole_number(form, "partitions", INT32_MAX) or BROKER_DEFAULT,
        whole_number(form, "replicas", INT16_MAX) or BROKER_DEFAULT,
        {key: plain_duration(key, value) for key, value in settings.items()},
    )
    await run_operation(visitor, topic.create, TIMEOUT_S)
    await run_operation(visitor, partial(warn_of_settings, topic=name, warn=warn))
    return name


async def change_topic_setting(visitor: Visitor, topic: TopicImage, form: Form, warn: Warn) -> None:
    change = SettingChange.of(ResourceType.TOPIC, topic.name, form)
    if is_from_page(form):
        visitor.require(DESCRIBE_TOPIC_SETTINGS, topic.name)
        settings = visitor.view.topic_settings(topic.name)
        assert settings is not None
        change.require_change(settings.own)
        defaults = {each.name: each.value for _, each in settings.with_defaults() if each.value is not None}
        await change.confirm(visitor, form, f"of {topic.name}", defaults)
    await change.send(visitor, warn)


async def delete_topic(visitor: Visitor, topic: TopicImage, form: Form, groups: GroupReader, warn: Warn) -> None:
    plan = Deletion(topics=[topic.name])
    if is_from_page(form):
        plan = await run_operation(visitor, partial(plan_deletion, topics=[topic.name]))
        confirm(form, await _deletion_effect(visitor, topic, plan, groups))
    require_name(form, topic.name)
    await run_operation(visitor, partial(plan.apply_all, warn=warn), TIMEOUT_S)


async def _deletion_effect(visitor: Visitor, topic: TopicImage, plan: Deletion, groups: GroupReader) -> Effect | None:
    readers = await groups.of_topic(visitor, topic.name, plan.ranges)
    names = name_some([each.group for each in readers.groups])
    lags = [f"Offsets that {each.group} has not finished: {lag_text(each)}." for each in readers.groups[:GROUPS_SHOWN]]
    losses = [*plan.losses, f"These groups lose their offsets in it: {names}."] if names else plan.losses
    if not losses:
        return None
    counts, basis = [*plan.counts, *lags], [topic.topic_id.hex(), len(topic.partitions)]
    return effect_of(plan, "Delete", losses=losses, counts=counts, notes=readers.notes, basis=basis, name=topic.name)


async def add_partitions(visitor: Visitor, topic: TopicImage, form: Form, warn: Warn) -> None:
    count = whole_number(form, "partitions", INT32_MAX) or 0
    plan = await run_operation(visitor, partial(plan_growth, topic=topic.name, count=count))
    if is_from_page(form):
        confirm(form, effect_of(plan, "Add the partitions") if plan.losses else None)
    elif plan.strands_values and form.get("confirm") != topic.name:
        raise HttpError(
            HTTPStatus.BAD_REQUEST,
            "nothing has changed, because keys would move to other partitions. If compaction is on, it then keeps "
            f"their old values for ever. To accept that, add confirm={topic.name}",
        )
    await run_operation(visitor, partial(plan.apply, warn=warn), TIMEOUT_S)
