"""The changes that people can make in the console, by path. Each one is allowed to those who may do it in Kafka.

| path | fields |
|---|---|
| /topics | `name`, `partitions`, `replicas`, `settings` |
| /topics/NAME/partitions | `partitions`: the new number |
| /topics/NAME/settings | `name`, `value`; without a value, the default applies again |
| /topics/NAME/messages | `key`, `value`, `headers`, `partition`, `is_null`, `key_format`, `value_format` |
| /topics/NAME/lines | `lines`, `file_name`, `as_written`, `format`, `key_separator`, and the formats |
| /topics/NAME/copies | `partition` and `offset` of a message, `to`: a topic |
| /topics/NAME/duplicate | `to`: a new topic with the same settings; `messages`: whether it gets the messages, too |
| /topics/NAME/stop-copying | NAME is the new topic |
| /topics/NAME/deletion | `offsets`: JSON, such as {"0": 120}; `confirm`: the name |
| /topics/NAME/delete, /groups/NAME/delete | `confirm`: the name |
| /nodes/ID/settings | `name`, `value`, `for`: `node` or `all` |
| /groups/NAME/pause | `paused`: `true` or `false`; only for share groups |
| /groups/NAME/redrive | `letter`: a failed job to give back, or empty for all |
| /groups/NAME/forget | `topic`: the group loses its offsets of it |
| /groups/NAME/offsets | `offsets`: JSON, such as {"orders": {"0": 120}} |
| /connect/CLUSTER | `name`, `settings`: a new connector |
| /connect/CLUSTER/NAME | `action`, see `ConnectClusters.change`; `task`, `settings`, `confirm` |
| /schemas/SUBJECT/compatibility | `level` |
| /schemas/SUBJECT/delete | `confirm`: the name |
| /mirrors/NAME | `action`: `pause`, `resume`, `promote`, `failover` or `recover`; `topics`: an expression; `confirm` |
| /moves | `replicas`: JSON, such as {"orders": {"0": [1, 2], "1": null}}, null cancels; `keep_number`, `throttle` |
| /moves/limit | `throttle`: how many bytes per second each node copies; empty for no limit |
| /schemas | `subject`, `type`, `schema` |
| /access/users | `name`, `password` |
| /access/users/delete | `name`, `confirm` |
| /access/acls, /access/acls/delete | `principal`, `host`, `permission`, `operation`, `resource`, `pattern`, `name` |
| /access/permissions | `sentence`, see permission_sentences.py; the fields of an ACL that it replaces |
| /access/quotas | `user`, `client-id`, `ip`, `quota`, `value` |
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus

from millstream.broker.extensions.console.access.access import change_quota, change_user, delete_user
from millstream.broker.extensions.console.access.permissions import change_permission, create_acl, delete_acl
from millstream.broker.extensions.console.cluster.moves_page import change_limit, move_partitions
from millstream.broker.extensions.console.cluster.node_details import change_node_setting
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_actions import delete_group, forget_topic, reset
from millstream.broker.extensions.console.groups.queue_page import pause_queue
from millstream.broker.extensions.console.messages.sending import copy_message, line_encoders, send_message
from millstream.broker.extensions.console.mirror_pages import change_mirror
from millstream.broker.extensions.console.pages import Pages
from millstream.broker.extensions.console.parameters import form_warnings
from millstream.broker.extensions.console.rendering.html import address
from millstream.broker.extensions.console.schemas.subject_page import change_subject, register
from millstream.broker.extensions.console.topics.record_deletion import delete_records
from millstream.broker.extensions.console.topics.settings import change_setting
from millstream.broker.extensions.console.topics.topic_actions import add_partitions, create_topic, delete_topic
from millstream.broker.network.http import HttpError
from millstream.protocol.config_numbers import ResourceType

ACCESS = {
    ("users",): change_user,
    ("users", "delete"): delete_user,
    ("acls",): create_acl,
    ("acls", "delete"): delete_acl,
    ("permissions",): change_permission,
    ("quotas",): change_quota,
}
_FORMATS = ("format", "key_format", "value_format")
# The fields and the check boxes of the forms that write messages. Most have a default, which hides a misspelled name.
_MESSAGE_FORMS = {
    "messages": (("key", "value", "headers", "partition", *_FORMATS), ("is_null", "keeps_empty_key")),
    "lines": (("lines", "file_name", "key_separator", *_FORMATS), ("as_written",)),
    "copies": (("partition", "offset", "to"), ()),
    "duplicate": (("to",), ("messages",)),
}


async def change(
    path: Sequence[str],
    form: Mapping[str, str],
    visitor: Visitor,
    pages: Pages,
    warn: Callable[[str], None],
) -> str:
    """Make the change that a POST request asks for.

    Returns the address of the page that shows the result. Raises HttpError."""
    groups = pages.groups
    match path:
        case ["topics"]:
            return address("topics", await create_topic(visitor, form))
        case ["topics", name, what]:
            return await _change_topic(name, what, form, visitor, pages, warn)
        case ["nodes", node_id, "settings"]:
            await change_node_setting(visitor, node_id, form)
            return address("nodes", node_id) + "#settings"
        case ["groups", name, "offsets"]:
            group, _ = await groups.find(visitor, name)
            await reset(visitor, group, form)
            return address("groups", name)
        case ["groups", name, "pause"]:
            await pause_queue(visitor, name, form)
            return address("groups", name, "queue")
        case ["groups", name, "redrive"]:
            await pages.redriver.give_back(visitor, name, form.get("letter", ""))
            return address("groups", name, "queue")
        case ["groups", name, "forget"]:
            group, _ = await groups.find(visitor, name)
            await forget_topic(visitor, group, form)
            return address("groups", name)
        case ["groups", name, "delete"]:
            group, _ = await groups.find(visitor, name)
            await delete_group(visitor, group, form)
            return "/groups"
        case ["connect", cluster]:
            return address("connect", cluster, await visitor.connectors_to_change().create(cluster, form))
        case ["connect", cluster, name]:
            await visitor.connectors_to_change().change(cluster, name, form)
            return "/connect" if form.get("action") == "delete" else address("connect", cluster, name)
        case ["mirrors", name]:
            await change_mirror(visitor, name, form)
            return address("mirrors", name)
        case ["moves"]:
            await move_partitions(visitor, form, pages.move_limits)
            return "/moves"
        case ["moves", "limit"]:
            await change_limit(visitor, form, pages.move_limits, pages.slices)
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
) -> str:
    topic = pages.topic_image(name, visitor)
    if what in _MESSAGE_FORMS:
        for warning in form_warnings(form, *_MESSAGE_FORMS[what]):
            warn(warning)
    match what:
        case "partitions":
            await add_partitions(visitor, topic, form)
            return address("topics", name) + "#partitions"
        case "settings":
            await change_setting(visitor, ResourceType.TOPIC, topic.name, form)
            return address("topics", name) + "#settings"
        case "messages":
            partition, offset = await send_message(visitor, topic, form, warn)
            return address("topics", name, partition=partition, offset=offset, count=1) + "#messages"
        case "lines":
            encoders = await line_encoders(visitor, form)
            await pages.line_sender.send(visitor, topic, form, encoders, warn)
            return address("topics", name) + "#messages"
        case "copies":
            to, partition, offset = await copy_message(visitor, topic, form)
            return address("topics", to, partition=partition, offset=offset, count=1) + "#messages"
        case "duplicate":
            return address("topics", await pages.duplicates.begin(visitor, topic, form))
        case "stop-copying":
            pages.duplicates.stop_filling(visitor, name)
            return address("topics", name)
        case "deletion":
            await delete_records(visitor, topic, form)
            return address("topics", name)
        case "delete":
            await delete_topic(visitor, topic, form)
            return "/topics"
    raise HttpError(HTTPStatus.NOT_FOUND, "nothing can be changed here")
