"""Changes of topics, with their effects. The parameters of each function come from a form."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus

from millstream.broker.extensions.console.confirmation import (
    Form,
    is_from_page,
    obtain_consent,
)
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_TOPIC_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import INT16_MAX, INT32_MAX, pairs_of, whole_number
from millstream.broker.extensions.console.topics.settings import SettingChange
from millstream.broker.metadata import TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.plan import Report
from millstream.broker.operations.readers import HIDDEN_GROUPS
from millstream.broker.operations.settings import warn_of_settings
from millstream.broker.operations.topics import BROKER_DEFAULT, NewTopic, TopicDeletion, plan_deletion, plan_growth
from millstream.broker.security import CREATE_TOPIC, DESCRIBE_GROUP
from millstream.broker.text.amounts import plain_duration
from millstream.protocol.config_numbers import ResourceType

TIMEOUT_S = 15.0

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
    notes: Sequence[str] = ()
    if is_from_page(form):
        visitor.require(DESCRIBE_TOPIC_SETTINGS, topic.name)
        settings = visitor.view.topic_settings(topic.name)
        assert settings is not None
        change.require_change(settings.own)
        defaults = {each.name: each.value for _, each in settings.with_defaults() if each.value is not None}
        notes = await change.confirm(visitor, form, f"of {topic.name}", defaults)
    await change.send(visitor, Report(warn=warn))
    for note in notes:
        warn(note)


async def delete_topic(visitor: Visitor, topic: TopicImage, form: Form, warn: Warn) -> None:
    plan = TopicDeletion(topics=[topic.name])
    if is_from_page(form):
        plan = await run_operation(visitor, partial(plan_deletion, topics=[topic.name], refusal=HttpError))
        if not visitor.may(DESCRIBE_GROUP, "*") and HIDDEN_GROUPS not in plan.notes:
            plan = replace(plan, notes=[*plan.notes, HIDDEN_GROUPS])
    obtain_consent(form, plan, "Delete", basis=[topic.topic_id.hex(), len(topic.partitions)])
    await run_operation(visitor, lambda client: plan.apply(client, Report(warn=warn)).require_complete(), TIMEOUT_S)


async def add_partitions(visitor: Visitor, topic: TopicImage, form: Form, warn: Warn) -> None:
    count = whole_number(form, "partitions", INT32_MAX) or 0
    plan = await run_operation(visitor, partial(plan_growth, topic=topic.name, count=count))
    obtain_consent(form, plan, "Add the partitions")
    await run_operation(visitor, partial(plan.apply, report=Report(warn=warn)), TIMEOUT_S)
