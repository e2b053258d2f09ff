"""Marks for tests in which kafka-python needs a package that some Pythons lack."""

from importlib.util import find_spec

import pytest

needs_lz4 = pytest.mark.skipif(find_spec("lz4") is None, reason="kafka-python needs the package lz4")
