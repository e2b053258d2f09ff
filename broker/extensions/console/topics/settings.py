"""Renders the settings section on the page of a topic or node, and handles the form that changes a setting."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import TypeVar

from millstream.broker.client.configs import Alterations
from millstream.broker.extensions.console.cluster.cluster_views import SettingView
from millstream.broker.extensions.console.confirmation import Form, Unchanged, obtain_consent
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.rendering.html import Html, element
from millstream.broker.extensions.console.rendering.layout import (
    action,
    fingerprint,
    folded,
    labelled,
    table,
    text_field,
    titled,
)
from millstream.broker.network.http import HttpError
from millstream.broker.operations.plan import SILENT, Report
from millstream.broker.operations.settings import SettingsChange, plan_settings
from millstream.broker.text.amounts import plain_duration
from millstream.protocol.config_numbers import ResourceType

DEFAULT_BUTTON = "Use the default"

S = TypeVar("S", bound=SettingView)


@dataclass(frozen=True, slots=True)
class SettingChange:
    """The change of one setting of a resource. Without a `value`, the default applies again."""

    kind: ResourceType
    resource: str
    name: str
    value: str | None

    @classmethod
    def of(cls, kind: ResourceType, resource: str, form: Form) -> SettingChange:
        """The fields are `name` and `value`, which stays as it was typed, except for a duration such as `7d`."""
        name, value = form.get("name", "").strip(), form.get("value")
        if value is not None and not value.strip():
            reason = f'type a value. To remove the setting, choose "{DEFAULT_BUTTON}", or leave out the field value'
            raise HttpError(HTTPStatus.BAD_REQUEST, reason)
        return cls(kind, resource, name, value and plain_duration(name, value))

    def require_change(self, own: Mapping[str, str]) -> None:
        """Raises Unchanged if the resource's `own` settings would stay the same."""
        if own.get(self.name) == (self.value and self.value.strip()):
            raise Unchanged(f"{self.name} has this value already")

    async def send(self, visitor: Visitor, report: Report = SILENT) -> None:
        change = SettingsChange(kind=self.kind, resource=self.resource, alterations=self._alterations())
        await run_operation(visitor, partial(change.apply, report=report))

    async def confirm(
        self, visitor: Visitor, form: Form, place: str, inherited: Mapping[str, str] = {}
    ) -> Sequence[str]:
        """Raises Unconfirmed unless `form` confirms the losses. `place` says where the setting changes.

        Returns the notes that no confirmation has shown."""
        plan = await run_operation(
            visitor,
            lambda client: plan_settings(client, self.kind, self.resource, self._alterations(), inherited=inherited),
        )
        title = f"Change {self.name} {place}" if self.value else f"Use the default of {self.name} {place}"
        notes = list(plan.notes)
        if self.kind is ResourceType.BROKER and visitor.view.has_authorizer:
            notes.append("Topics whose settings you may not see are not listed.")
        ids = [topic.topic_id.hex() for name in plan.topics if (topic := visitor.view.topic(name))]
        obtain_consent(form, plan, "Change the setting", title=title, notes=notes, basis=[self.value, ids])
        return () if plan.losses else plan.notes

    def _alterations(self) -> Alterations:
        return Alterations(delete=[self.name]) if self.value is None else Alterations(set={self.name: self.value})


def settings_section(
    settings: Sequence[S], columns: Sequence[str], row: Callable[[S], Sequence[object]], change: Html
) -> Html:
    """The settings section of a page: the changed settings, all settings, and the form `change`."""
    changed = [setting for setting in settings if setting.is_changed]
    return titled(
        "Settings",
        table(columns, map(row, changed)) if changed else element("p", "All settings have their defaults."),
        folded(f"All {len(settings)} settings", table(columns, map(row, settings))),
        change,
        id="settings",
    )


def setting_form(target: str, values: Mapping[str, str], *more: Html, others: Form | None = None) -> Html:
    """The form that changes one of the settings in `values`. `others` are the first values of the fields in `more`."""
    opened = [{"name": name, "value": value, **(others or {})} for name, value in values.items()]
    # console.js copies the data of the chosen option into the fields.
    options = [
        element("option", each["name"], value=each["name"], data_value=each["value"], data_shown=fingerprint(each))
        for each in opened
    ]
    return action(
        "Change a setting",
        target,
        labelled("Setting", element("select", *options, name="name", autocomplete="off")),
        labelled("Value", text_field("value", value=opened[0]["value"])),
        *more,
        button="Change",
        present=opened[0],
    )
