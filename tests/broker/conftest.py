"""Fixtures for the tests of the broker's packages."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest


@pytest.fixture
def scripted_node():
    """Starts a simulated node whose leaders and followers are played by the test, see `support.scripted`."""
    from support.scripted.node import ScriptedNode  # it loads the whole broker

    with ExitStack() as stack:
        yield lambda *settings, **options: stack.enter_context(ScriptedNode(*settings, **options)).join()


@pytest.fixture(scope="module")
def node_of_module():
    from support.scripted.node import OUTSIDE, ScriptedNode

    with ScriptedNode(OUTSIDE, peers=()) as node:
        yield node.join()


@pytest.fixture
def node(node_of_module):
    """A scripted node without other brokers, topics or changed settings.

    The tests of a file share it. A test that fails its disk or replaces a service starts its own `scripted_node`."""
    yield node_of_module
    node_of_module.reset()


@pytest.fixture
def message(capfd):
    """Runs a command, checks its exit code, and returns its messages."""
    from millstream.broker.tools.cli.app import run

    def call(*arguments, code=0):
        capfd.readouterr()
        exit_code = run([str(argument) for argument in arguments])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.out + output.err

    return call


@pytest.fixture
def apply(tmp_path, monkeypatch, capfd):
    """Applies a text as the file s.yaml, and checks the exit code. Returns `out` and `err` of the command."""
    from millstream.broker.tools.cli.app import run

    monkeypatch.chdir(tmp_path)

    def call(broker, text, *options, code=0):
        Path("s.yaml").write_text(text, encoding="utf-8")
        capfd.readouterr()
        exit_code = run(["apply", "s.yaml", "-b", broker.bootstrap, *options])
        output = capfd.readouterr()
        assert exit_code == code, output
        return output

    return call
