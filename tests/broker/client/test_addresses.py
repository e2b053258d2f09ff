"""Addresses of brokers as people type them."""

from __future__ import annotations

import pytest

from millstream.broker.client.client import parse_addresses
from millstream.broker.client.errors import ClientError


def test_ipv6_address_may_have_brackets_and_a_port() -> None:
    assert parse_addresses("[::1]:9093,::1,host:1") == [("::1", 9093), ("::1", 9092), ("host", 1)]


@pytest.mark.parametrize("text", ["[::1", "::1]", "[::1:9093", "[host:9093"])
def test_address_with_one_bracket_is_refused(text: str) -> None:
    with pytest.raises(ClientError, match="invalid address"):
        parse_addresses(text)


def test_name_of_a_listener_is_ignored():
    assert parse_addresses("PLAINTEXT://a:1, SASL_SSL://[::1]:2,internal://b") == [("a", 1), ("::1", 2), ("b", 9092)]
