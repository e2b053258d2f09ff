"""Commands that work on the data directory of a stopped node."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from millstream.broker.tools.cli.app import run


@pytest.fixture
def message(capfd: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Runs a command, checks its exit code, and returns its messages."""

    def call(*arguments: object, code: int = 0) -> str:
        capfd.readouterr()
        exit_code = run([str(argument) for argument in arguments])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.out + output.err

    return call
