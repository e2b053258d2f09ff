"""The one confirmation of every change that can lose records, jobs, positions, replicas or access.

A program names its change explicitly, and needs no second step. The form of a page has the hidden field `shown`:

| `shown` | the form | what happens |
|---|---|---|
| missing | is from a program | the change is made |
| the fingerprint of its own fields | opened with present values, and is untouched | nothing: `Unchanged` |
| `effect:FINGERPRINT` of the present effect | confirms that effect | the change is made |
| anything else | has shown no effect, or another one | the effect is shown: `Unconfirmed` |

Counts are not in the fingerprint, because they grow on a busy topic.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from millstream.broker.extensions.console.rendering.html import Html, element
from millstream.broker.extensions.console.rendering.layout import (
    SHOWN,
    fingerprint,
    form_page,
    hidden_fields,
    labelled,
    problems,
    text_field,
    with_code,
)
from millstream.broker.network.http import HttpError
from millstream.broker.operations.plan import Consent, Plan
from millstream.broker.text.printing import plain_text

Form = Mapping[str, str]

_EFFECT = "effect:"


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """A plan as a page shows it. The user must type `name`, if there is one.

    A confirmation counts while `title`, `losses` and `basis` stay the same."""

    title: str
    losses: Sequence[str] = ()
    counts: Sequence[str] = ()
    notes: Sequence[str] = ()
    button: str
    basis: object = None
    details: Html | None = None
    name: str = ""

    @property
    def fingerprint(self) -> str:
        return _EFFECT + fingerprint([self.title, self.losses, self.basis])


def effect_of(plan: Plan, button: str, **others: Any) -> Effect:
    """`others` are further fields of `Effect`, or replace those of `plan`."""
    said: dict[str, Any] = {"title": plan.title, "losses": plan.losses, "counts": plan.counts, "notes": plan.notes}
    return Effect(button=button, **{**said, "name": plan.name, **others})


def obtain_consent(form: Form, plan: Plan, button: str, *, has_preview: bool = False, **others: Any) -> None:
    """Raises Unconfirmed or HttpError unless `form` has the consent that `plan` needs. `others` are as for `effect_of`.

    A page shows every loss first, because the next page has no place for it. A change that `has_preview` is made only
    as that has shown it, also if it loses nothing."""
    assert plan.name or plan.consent is not Consent.ACCEPTANCE
    if is_from_page(form) and (has_preview or plan.losses or plan.name or plan.consent is not Consent.NONE):
        confirm(form, effect_of(plan, button, **others))
    if plan.name:
        require_name(form, plan.name, plan.losses)


@dataclass(eq=False)
class Unconfirmed(Exception):
    """The user must first confirm `effect` for `form`."""

    effect: Effect
    form: Form

    def section(self, target: str, back: str) -> Html:
        """The confirmation, which posts the form to `target` again."""
        fields = {name: text for name, text in self.form.items() if name not in (SHOWN, "confirm")}
        notice = "Nothing has changed yet, because the effect has become another one. Check it again."
        is_repeated = self.form[SHOWN].startswith(_EFFECT)
        return confirmation(self.effect, target, fields, back, notice=notice if is_repeated else "")


class Unchanged(HttpError):
    """The form of a page asks for what is so already. The status says that this is no failure."""

    def __init__(self, reason: str) -> None:
        super().__init__(HTTPStatus.OK, f"nothing has changed: {reason}")


def is_from_page(form: Form) -> bool:
    return SHOWN in form


def require_edit(form: Form) -> None:
    """Raises Unchanged if the form still has the values with which it opened. The cluster may have others by now."""
    if form.get(SHOWN) and form[SHOWN] == fingerprint({name: text for name, text in form.items() if name != SHOWN}):
        raise Unchanged("the form has the values with which it opened")


def confirm(form: Form, effect: Effect | None) -> None:
    """Raises Unconfirmed unless the form of a page confirms `effect`. None stands for a change without a loss."""
    if effect is not None and form[SHOWN] != effect.fingerprint:
        raise Unconfirmed(effect, form)


def require_name(form: Form, name: str, losses: Sequence[str] = ()) -> None:
    """Changes that cannot be undone need the field `confirm`, also from a program."""
    # Also accept the name in the form in which the page shows it, because a user cannot type line breaks or invisible
    # characters.
    if form.get("confirm", "").strip() not in (name, name.strip(), plain_text(name)):
        reason = f"To confirm it, type its name: {name}"
        if losses and not is_from_page(form):
            reason = f"{' '.join(losses)} {reason}. A program must add confirm={name}"
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing has changed. {reason}")


def confirmation(
    effect: Effect, target: str | None, fields: Mapping[str, object], back: str, *choices: Html | None, notice: str = ""
) -> Html:
    """Shows `effect`, with a form that posts `fields` and `choices` to `target`. None shows no form."""
    name = text_field("confirm", required=True, placeholder=plain_text(effect.name))
    answer = element(
        "form",
        *hidden_fields({**fields, SHOWN: effect.fingerprint}),
        *choices,
        labelled("Type the name to confirm", name) if effect.name else None,
        element("button", effect.button, class_="dangerous" if effect.losses else None),
        # With the focus here, a second press of the Enter key confirms nothing.
        element("a", "Cancel", href=back, class_="button cancel", autofocus=not effect.name),
        method="post",
        action=target,
        class_="bar",
    )
    sentences = [element("li", with_code(each)) for each in (*effect.losses, *effect.counts)]
    return element(
        "section",
        element("h1", effect.title),
        element("p", notice, class_="notice", role="alert") if notice else None,
        element("ul", *sentences, class_="problem" if effect.losses else None) if sentences else None,
        problems(effect.notes),
        None if target is None else answer,
        effect.details,
        class_="confirmation",
    )


def preview_page(
    effect: Effect, target: str | None, fields: Mapping[str, object], back: str, *choices: Html | None
) -> Html:
    """The confirmation as a page of its own, for a change that a GET request has planned."""
    return form_page(effect.title, confirmation(effect, target, fields, back, *choices), back)
