"""Changes that cannot be undone are confirmed by typing a name."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus

from millstream.broker.network.http import HttpError
from millstream.broker.text import plain_text


def require_name(form: Mapping[str, str], name: str) -> None:
    # Also accept the name in the form in which the page shows it, because a user cannot type line breaks or invisible
    # characters.
    if form.get("confirm", "").strip() not in (name, name.strip(), plain_text(name)):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"nothing has changed. To confirm it, type its name: {name}")
