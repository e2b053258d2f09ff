"""The address of a schema registry can have a login, and can list several nodes."""

import pytest

from millstream.broker.client.registry import RegistryClient, split_addresses


@pytest.mark.parametrize("password", ["a/b+c", "12/x", "a?b#c", "a@b", "1,a/b", "a://b", "a:b", "[a", "100%", "\udcff"])
def test_password_needs_no_escapes(password):
    url = f"https://alice:{password}@one:8081/apis, https://bob:{password}@two"

    assert split_addresses(url) == [("https://one:8081/apis", f"alice:{password}"), ("https://two", f"bob:{password}")]
    assert RegistryClient(url, timeout_s=1, tls=None).address == "https://one:8081,https://two"


@pytest.mark.parametrize(
    ("url", "found"),
    [
        ("http://a%40b:c%2Fd@one", [("http://one", "a@b:c/d")]),
        ("alice:a/b@one:8081,two:8081,", [("one:8081", "alice:a/b"), ("two:8081", "")]),
        ("http://token@[::1]:8081", [("http://[::1]:8081", "token:")]),
        ("HTTP://a:b@one,HTTP://c:d@two", [("HTTP://one", "a:b"), ("HTTP://two", "c:d")]),
        ("", [("", "")]),
    ],
)
def test_escapes_are_read_and_a_login_belongs_to_its_address(url, found):
    assert split_addresses(url) == found
