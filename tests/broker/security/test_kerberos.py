"""Kerberos without its optional package."""

from __future__ import annotations

import sys

import pytest

from millstream.broker.config import ConfigError
from millstream.broker.security.client import load_kerberos


def test_missing_package_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "millstream.broker.security.kerberos", raising=False)
    monkeypatch.setitem(sys.modules, "gssapi", None)
    with pytest.raises(ConfigError, match=r"pip install .*'gssapi>="):
        load_kerberos()
