"""Fixtures for the tests of the broker's packages."""

from __future__ import annotations

from contextlib import ExitStack

import pytest


@pytest.fixture
def scripted_node():
    """Starts a simulated node whose leaders and followers are played by the test, see `support.scripted`."""
    from support.scripted.node import ScriptedNode  # it loads the whole broker

    with ExitStack() as stack:
        yield lambda *settings, **options: stack.enter_context(ScriptedNode(*settings, **options)).join()
