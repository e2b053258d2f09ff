"""Renders the settings section on the page of a topic or node, and handles the form that changes a setting."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from millstream.broker.amounts import plain_duration
from millstream.broker.extensions.console.cluster.cluster_views import SettingView
from millstream.broker.extensions.console.gateway.visitor import Visitor, check
from millstream.broker.extensions.console.rendering.html import Html, element
from millstream.broker.extensions.console.rendering.layout import table
from millstream.protocol.config_numbers import AlterOperation, ResourceType
from millstream.protocol.messages.configs import AlterableConfig, AlterConfigsResource, IncrementalAlterConfigsRequest

S = TypeVar("S", bound=SettingView)


async def change_setting(visitor: Visitor, kind: ResourceType, resource: str, form: Mapping[str, str]) -> None:
    """Change one setting from a form. The fields are `name` and `value`. Without a value, the default applies again.

    The broker gets the value as it was typed, except that a duration such as `7d` becomes a number."""
    value = plain_duration(form.get("name", ""), form.get("value", ""))
    operation = AlterOperation.SET if value.strip() else AlterOperation.DELETE
    change = AlterableConfig(name=form.get("name", "").strip(), config_operation=operation, value=value)
    changed = AlterConfigsResource(resource_type=kind, resource_name=resource, configs=[change])
    response = await visitor.call(IncrementalAlterConfigsRequest(resources=[changed]))
    check(response.responses[0])


def settings_section(
    settings: Sequence[S], columns: Sequence[str], row: Callable[[S], Sequence[object]], change: Html | None
) -> Html:
    """The settings section of a page: the changed settings, all settings, and the form `change`."""
    changed = [setting for setting in settings if setting.is_changed]
    return element(
        "section",
        element("h2", "Settings"),
        table(columns, map(row, changed)) if changed else element("p", "All settings have their defaults."),
        element(
            "details",
            element("summary", f"All {len(settings)} settings"),
            table(columns, map(row, settings)),
            class_="more",
        ),
        change,
        id="settings",
    )
