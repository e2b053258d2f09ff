"""Times on pages and in forms.

A node does not know the visitor's time zone, so its pages have UTC. console.js shows them in local time, and adds the
zone to what the visitor types. An address therefore means the same time for everybody.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from millstream.broker.extensions.console.rendering.html import Html, element, join
from millstream.broker.extensions.console.rendering.layout import labelled, text_field

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# With this, a browser refuses a slip in the form itself. The script cannot add a zone to the week dates of ISO 8601.
_TYPED = r"\s*(-\d.*|\d+|\d{4}-?\d\d-?\d\d([Tt_ ]\d\d(:?\d\d)*([.,]\d+)? ?([Zz]|UTC|(GMT)?[+\-][\d:]+)?)?)?\s*"


def time_text(milliseconds: int) -> str:
    """A timestamp as a UTC date and time, or in milliseconds if it is outside the range of `datetime`."""
    if milliseconds < 0:
        return "no time"
    moment = _moment(milliseconds)
    return f"{milliseconds} ms" if moment is None else moment.isoformat(" ", "milliseconds").removesuffix("+00:00")


def time_element(milliseconds: int) -> Html:
    """A timestamp with its zone."""
    text = time_text(milliseconds)
    if milliseconds < 0 or _moment(milliseconds) is None:
        return join(text)
    return element("time", f"{text} UTC", datetime=f"{text.replace(' ', 'T')}Z")


def time_field(label: str, text: str = "", time_ms: int | None = None, *, name: str = "time") -> Html:
    """`text` is what was typed, and `time_ms` what it means."""
    field = text_field(
        name,
        value=text,
        placeholder="-5m, or 2026-01-31 12:00",
        pattern=_TYPED,
        title="Type a time such as 2026-01-31 12:00, or one before now such as -5m, -2h or -7d.",
        data_ms=None if text.strip().startswith("-") else time_ms,
    )
    return element("div", labelled(f"{label} (UTC)", field), class_="time-field")


def _moment(milliseconds: int) -> datetime | None:
    try:
        return EPOCH + timedelta(milliseconds=milliseconds)
    except OverflowError:
        return None
