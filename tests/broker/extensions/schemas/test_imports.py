"""A node without a schema registry or mirrors does not load them, and a registry loads only what its schemas need."""

from __future__ import annotations

import subprocess
import sys

import pytest

PACKAGES = (
    "millstream.broker.schemas",
    "millstream.broker.extensions.schemas",
    "millstream.broker.extensions.mirrors",
    "millstream.broker.controller.mirrors",
    "h11",
    "jsonschema_rs",
    "regex",
    "google",
    "grpc_tools",
)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("module", "loaded"),
    [
        ("millstream.broker.node.process", set()),
        (
            "millstream.broker.extensions.schemas.http_port",
            {"millstream.broker.schemas", "millstream.broker.extensions.schemas"},
        ),
    ],
)
def test_packages_are_imported_when_they_are_needed(module: str, loaded: set[str]) -> None:
    code = f"import sys, {module}; print(*[name for name in {PACKAGES} if name in sys.modules])"
    outcome = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert set(outcome.stdout.split()) == loaded
