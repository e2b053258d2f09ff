"""Fixtures for the tests that read the whole source."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.garbage import only_new_objects


@pytest.fixture(autouse=True, scope="module")
def without_garbage_collections() -> Iterator[None]:
    """They would visit the growing syntax trees again and again, which takes longer than parsing."""
    with only_new_objects():
        yield
