"""The changes that people can make in the console, by path. Each one is allowed to those who may do it in Kafka.

known_fields.py lists the fields of each change, and docs/reference/console-api.md explains them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import NamedTuple

from millstream.broker.extensions.console.access.access import change_quota, change_user, delete_user
from millstream.broker.extensions.console.access.permissions import change_permission, create_acl, delete_acl
from millstream.broker.extensions.console.cluster.moves_page import change_limit, move_partitions
from millstream.broker.extensions.console.cluster.node_settings import change_node_setting
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_actions import delete_group, forget_topic, reset
from millstream.broker.extensions.console.groups.queue_page import pause_queue
from millstream.broker.extensions.console.messages.sending import copy_message, line_encoders, send_message
from millstream.broker.extensions.console.mirror_pages import change_mirror
from millstream.broker.extensions.console.pages import Pages
from millstream.broker.extensions.console.rendering.html import address
from millstream.broker.extensions.console.schemas.subject_page import change_subject, register
from millstream.broker.extensions.console.topics.key_erasure import erase_key
from millstream.broker.extensions.console.topics.record_deletion import delete_messages
from millstream.broker.extensions.console.topics.topic_actions import (
    add_partitions,
    change_topic_setting,
    create_topic,
    delete_topic,
)
from millstream.broker.network.http import HttpError
from millstream.broker.text.state_topics import StateChange, warn_of_change

ACCESS = {
    ("users",): change_user,
    ("users", "delete"): delete_user,
    ("acls",): create_acl,
    ("acls", "delete"): delete_acl,
    ("permissions",): change_permission,
    ("quotas",): change_quota,
}


class Done(NamedTuple):
    """The address of the next page, and a sentence about a result that this page does not show."""

    location: str
    result: str


async def change(
    path: Sequence[str],
    form: Mapping[str, str],
    visitor: Visitor,
    pages: Pages,
    warn: Callable[[str], None],
) -> str | Done:
    """Make the change that a POST request asks for.

    Returns the address of the page that shows the result. Raises HttpError."""
    groups = pages.groups
    match path:
        case ["topics"]:
            return address("topics", await create_topic(visitor, form, warn))
        case ["topics", name, what]:
            return await _change_topic(name, what, form, visitor, pages, warn)
        case ["nodes", node_id, "settings"]:
            await change_node_setting(visitor, node_id, form)
            return address("nodes", node_id) + "#settings"
        case ["groups", name, "offsets"]:
            await reset(visitor, await groups.find(visitor, name), form, warn)
            return address("groups", name)
        case ["groups", name, "pause"]:
            await pause_queue(visitor, name, form)
            return address("groups", name, "queue")
        case ["groups", name, "redrive"]:
            await pages.redriver.give_back(visitor, name, form, groups)
            return address("groups", name, "queue")
        case ["groups", name, "forget"]:
            await forget_topic(visitor, await groups.find(visitor, name), form)
            return address("groups", name)
        case ["groups", name, "delete"]:
            await delete_group(visitor, await groups.find(visitor, name), form)
            return "/groups"
        case ["transactions", "abort"]:
            await pages.blocking.abort(visitor, form)
            return "/transactions"
        case ["connect", cluster]:
            return address("connect", cluster, await visitor.connectors_to_change().create(cluster, form))
        case ["connect", cluster, name]:
            await visitor.connectors_to_change().change(cluster, name, form)
            return "/connect" if form.get("action") == "delete" else address("connect", cluster, name)
        case ["mirrors", name]:
            await change_mirror(visitor, name, form)
            return address("mirrors", name)
        case ["moves"]:
            await move_partitions(visitor, form)
            return "/moves"
        case ["moves", "limit"]:
            await change_limit(visitor, form, pages.slices, warn)
            return "/moves"
        case ["schemas"]:
            return address("schemas", await register(visitor, form))
        case ["schemas", subject, what]:
            await change_subject(visitor, subject, what, form)
            return "/schemas" if what == "delete" else address("schemas", subject)
        case ["access", *what] if tuple(what) in ACCESS:
            await ACCESS[tuple(what)](visitor, form)
            return "/access"
    raise HttpError(HTTPStatus.NOT_FOUND, "nothing can be changed here")


async def _change_topic(
    name: str, what: str, form: Mapping[str, str], visitor: Visitor, pages: Pages, warn: Callable[[str], None]
) -> str | Done:
    topic = visitor.view.existing_topic(name)
    match what:
        case "partitions":
            await add_partitions(visitor, topic, form, warn)
            return address("topics", name) + "#partitions"
        case "settings":
            await change_topic_setting(visitor, topic, form, warn)
            return address("topics", name) + "#settings"
        case "messages":
            partition, offset = await send_message(visitor, topic, form, warn)
            return address("topics", name, partition=partition, offset=offset, count=1) + "#messages"
        case "lines":
            encoders = await line_encoders(visitor, topic.name, form)
            result = await pages.line_sender.send(visitor, topic, form, encoders, warn)
            return Done(address("topics", name) + "#messages", result)
        case "copies":
            to, partition, offset = await copy_message(visitor, topic, form, warn)
            return address("topics", to, partition=partition, offset=offset, count=1) + "#messages"
        case "duplicate":
            return address("topics", await pages.duplicates.begin(visitor, topic, form))
        case "stop-copying":
            pages.duplicates.stop_filling(visitor, name)
            return address("topics", name)
        case "erasure":
            result = await erase_key(visitor, topic, form)
            warn_of_change(name, StateChange.DELETE_RECORDS, warn)
            return Done(address("topics", name), result)
        case "deletion":
            result = await delete_messages(visitor, topic, form)
            warn_of_change(name, StateChange.DELETE_RECORDS, warn)
            return Done(address("topics", name), result)
        case "delete":
            await delete_topic(visitor, topic, form, warn)
            return Done("/topics", f"Deleted the topic {name}.")
    raise HttpError(HTTPStatus.NOT_FOUND, "nothing can be changed here")
