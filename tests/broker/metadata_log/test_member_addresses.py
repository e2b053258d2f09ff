"""Which of its addresses a member of the quorum is dialed at."""

from millstream.broker.metadata import MetadataPublisher
from millstream.broker.metadata_log import MemberAddresses

GIVEN, OWN, NEW = ("given", 9093), ("own", 9093), ("new", 9093)


def attempts(addresses, count):
    """The addresses of that many failing attempts."""
    tried = []
    for _ in range(count):
        tried.append(addresses.address_of(2))
        addresses.failed(2)
    return tried


def behind_a_proxy():
    addresses = MemberAddresses(1, {2: GIVEN}, {}, MetadataPublisher())
    addresses.reached(2)
    addresses.learn(2, OWN)
    addresses.disconnected(2)
    return addresses


def test_configured_proxy_is_not_bypassed_while_the_node_announces_the_same_address():
    addresses = behind_a_proxy()
    addresses.learn(2, OWN)
    assert attempts(addresses, 5) == [GIVEN] * 5


def test_new_address_is_tried_when_the_configured_one_keeps_failing_and_given_up_if_it_fails_too():
    addresses = behind_a_proxy()
    addresses.learn(2, NEW)
    assert attempts(addresses, 5) == [GIVEN, GIVEN, NEW, GIVEN, GIVEN]


def test_announced_address_comes_before_that_of_storage_format():
    addresses = MemberAddresses(1, {}, {2: GIVEN}, MetadataPublisher())
    addresses.learn(2, NEW)
    assert attempts(addresses, 3) == [NEW, GIVEN, NEW]
