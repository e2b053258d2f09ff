"""The releases that `millstream cluster describe` shows."""

import pytest
from support.processes.ports import free_ports

from millstream import __version__
from millstream.broker.client.client import Bootstrap, parse_addresses
from millstream.broker.client.releases import releases_of

pytestmark = pytest.mark.slow


def test_broker_that_is_down_does_not_get_the_release_of_another(broker):
    [running] = parse_addresses(broker.bootstrap)

    assert releases_of(Bootstrap([running], 60), [("127.0.0.1", free_ports(1)[0]), running]) == [None, __version__]
