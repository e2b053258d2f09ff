"""Changes a setting of one node or of all nodes."""

from __future__ import annotations

from http import HTTPStatus

from millstream.broker.extensions.console.confirmation import Form, is_from_page
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.parameters import one_of
from millstream.broker.extensions.console.topics.settings import SettingChange
from millstream.broker.network.http import HttpError
from millstream.protocol.config_numbers import ResourceType

# The values of the form field `for`: whether a setting is changed for one node or for all nodes.
THIS_NODE, ALL_NODES = "node", "all"


async def change_node_setting(visitor: Visitor, node_id: str, form: Form) -> None:
    """Change a broker setting. The field `for` is `node` or `all`."""
    target = one_of(form, "for", (THIS_NODE, ALL_NODES), THIS_NODE)
    change = SettingChange.of(ResourceType.BROKER, node_id if target == THIS_NODE else "", form)
    if is_from_page(form):
        if target == THIS_NODE and not node_id.isdecimal():
            raise HttpError(HTTPStatus.BAD_REQUEST, "a node is named by its id, such as 1")
        change.require_change(visitor.view.node_settings(int(node_id) if target == THIS_NODE else None))
        await change.confirm(visitor, form, f"on node {change.resource}" if change.resource else "on all nodes")
    await change.send(visitor)
