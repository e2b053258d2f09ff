"""Requests to the console of a node, as a script sends them."""

from __future__ import annotations

import base64
import json
import re
import ssl
import urllib.error
import urllib.request
from html import unescape
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

TIMEOUT_S = 60.0
CHANGED = "changed"


class ConsoleClient:
    """`url` is the console's. `login` is a user with a password, if it needs one, and `authority` a file with the
    certificate authority for TLS."""

    def __init__(self, url: str, login: tuple[str, str] | None = None, authority: Path | None = None) -> None:
        self.url = url
        self._tls = None if authority is None else ssl.create_default_context(cafile=authority)
        encoded = base64.b64encode(":".join(login).encode()).decode() if login else ""
        self.headers = {"Authorization": f"Basic {encoded}"} if login else {}

    def page(self, path: str, **headers: str) -> str:
        """The page as a browser gets it."""
        return self._send(path, None, headers)

    def view(self, path: str) -> Any:
        return json.loads(self._send(path, None, {"Accept": "application/json"}))

    def change(self, path: str, **form: object) -> str:
        """Returns the address of the result."""
        location: str = json.loads(self._send(path, form, {"Accept": "application/json"}))["location"]
        return location

    def submit(self, path, **form):
        """Send a form as a page does. Returns the `Confirmation` that it needs, "changed", or why nothing changed."""
        answer = json.loads(self._send(path, {"shown": "", **form}, {"Accept": "application/json"}))
        return Confirmation(self, answer["confirmation"]) if "confirmation" in answer else answer.get("error", CHANGED)

    def preview(self, path):
        return Confirmation(self, self.page(path).partition('class="confirmation">')[2])

    def warnings(self, path: str, **form: object) -> str:
        """Make a change, and return its warnings."""
        return " ".join(json.loads(self._send(path, form, {"Accept": "application/json"})).get("warnings", []))

    def result(self, path, **form):
        """Make a change, and return the sentence about it."""
        return json.loads(self._send(path, form, {"Accept": "application/json"}))["result"]

    def refusal(self, path: str, form: dict[str, object] | None = None, **headers: str) -> tuple[int, str]:
        """The status and the reason of a request that fails."""
        try:
            self._send(path, form, {"Accept": "application/json", **headers})
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.loads(error.read())["error"]
        raise AssertionError(f"{path} was not refused")

    def _send(self, path: str, form: dict[str, object] | None, headers: dict[str, str]) -> str:
        body = None if form is None else urlencode(form).encode()
        request = urllib.request.Request(self.url + path, body, {**self.headers, **headers})
        with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=self._tls) as response:
            text: str = response.read().decode()
        return text


class Confirmation:
    """What a change would lose, as `text`, and the form that confirms it."""

    def __init__(self, console, html):
        self._console, self.html = console, html
        self.text = text_of(html)

    def confirm(self, **typed):
        [path] = re.findall(r'action="([^"]*)"', self.html)
        hidden = re.findall(r'type="hidden" name="([^"]*)" value="([^"]*)"', self.html)
        return self._console.submit(unescape(path), **{name: unescape(value) for name, value in hidden}, **typed)


def text_of(html):
    return " ".join(unescape(re.sub("<[^>]*>", " ", html)).split())


def console_url(log: Path) -> str:
    """Where a node's log says that the console is. The last start counts."""
    found: list[str] = re.findall(r"health and metrics are at (https?://\S+)", log.read_text())
    return found[-1]
