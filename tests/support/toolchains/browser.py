"""Does the tasks of tests/toolchains/node/console_tasks.js in a browser, or the single steps of a test."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from support.toolchains.clients import node_packages

BROWSERS = ("chromium", "chromium-browser", "google-chrome")


def browser() -> str:
    """Its program. Skips the test if there is none."""
    found = next(filter(None, map(shutil.which, BROWSERS)), None)
    if found is None:
        pytest.skip(f"needs one of {', '.join(BROWSERS)}")
    return found


def do_tasks(url: str, *tasks: str, **settings: object) -> None:
    """All tasks if none is named. The output, which pytest shows if the test fails, says which ones cannot be done."""
    program = browser()
    script = node_packages() / "console_tasks.js"
    command = ["node", str(script), json.dumps({"browser": program, "url": url, **settings}), *tasks]
    assert subprocess.run(command, check=False).returncode == 0


class Tab:
    """A tab of a browser. Each step waits for its elements, and fails if the page's script has failed."""

    def __init__(self, **context):
        """`context` has options of Playwright's `newContext`."""
        command = ["node", str(node_packages() / "browser_tab.js"), browser(), json.dumps(context)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def close(self):
        self._process.communicate()

    def run(self, expression, *values):
        """Evaluate JavaScript with Playwright's `page`. Each %s stands for one of `values`."""
        print(json.dumps(expression % tuple(map(json.dumps, values))), file=self._process.stdin, flush=True)
        answer = json.loads(self._process.stdout.readline())
        assert not answer["errors"], "\n".join(answer["errors"])
        return answer.get("result")

    def open(self, url):
        self.run("page.goto(%s).then(() => {})", url)

    def click(self, text):
        self.run("page.getByText(%s, { exact: true }).first().click()", text)

    def go(self, text):
        """Click, and wait for the next page."""
        clicked = "page.getByText(%s, { exact: true }).first().click()"
        self.run(f"Promise.all([page.waitForEvent('load'), {clicked}]).then(() => {{}})", text)

    def fill(self, selector, text):
        self.run("page.locator(%s).fill(%s)", selector, text)

    def choose(self, selector, value):
        self.run("page.locator(%s).selectOption(%s)", selector, value)

    def see(self, text, within="main"):
        self.run("page.locator(%s).getByText(%s).first().waitFor()", within, text)

    def texts(self, selector):
        return self.run("page.locator(%s).allTextContents()", selector)

    def download(self, text):
        """Click a link, and return the path of its file. It is None if the browser says that the download failed."""
        clicked = "page.getByText(%s, { exact: true }).first().click()"
        saved = "async ([file]) => ((await file.failure()) ? null : file.path())"
        return self.run(f"Promise.all([page.waitForEvent('download'), {clicked}]).then({saved})", text)


class UserTab:
    """A further tab in the browser of `tab`, which hides those before it. Playwright's own pages are never hidden."""

    def __init__(self, tab, url):
        self._tab = tab
        tab.run("(page.protocol ??= page.context().browser().newBrowserCDPSession()).then(() => {})")
        self._target = self._send("Target.createTarget", {"url": url})
        self._session = self._send("Target.attachToTarget", self._target)

    def show(self):
        self._send("Target.activateTarget", self._target)

    def close(self):
        self._send("Target.closeTarget", self._target)

    def evaluate(self, expression):
        """The result of JavaScript in this tab. None if it fails, as it does while the page loads."""
        message = json.dumps({"id": 1, "method": "Runtime.evaluate", "params": {"expression": expression}})
        answer = self._tab.run(
            "page.protocol.then((protocol) => new Promise((resolve) => {"
            "protocol.once('Target.receivedMessageFromTarget', resolve);"
            "protocol.send('Target.sendMessageToTarget', %s); }))",
            {**self._session, "message": message},
        )
        return json.loads(answer["message"]).get("result", {}).get("result", {}).get("value")

    def _send(self, method, parameters):
        return self._tab.run("page.protocol.then((protocol) => protocol.send(%s, %s))", method, parameters)
