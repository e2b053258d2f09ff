"""The releases that `millstream cluster describe` shows."""

import json

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports

from millstream import __version__
from millstream.broker.client.client import Bootstrap, parse_addresses
from millstream.broker.client.errors import NoBroker
from millstream.broker.client.releases import releases_of
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow


def test_broker_that_is_down_does_not_get_the_release_of_another(broker):
    [running] = parse_addresses(broker.bootstrap)

    down, release = releases_of(Bootstrap([running], 60), [("127.0.0.1", free_ports(1)[0]), running])

    assert isinstance(down, NoBroker)
    assert release == __version__


def test_reachable_broker_causes_no_warning(broker, capsys):
    assert run(["cluster", "describe", "-b", broker.bootstrap]) == 0
    assert not capsys.readouterr().err


def test_wrong_advertised_address_is_named(tmp_path, capsys):
    listening, wrong = [f"127.0.0.1:{port}" for port in free_ports(2)]
    settings = {"listeners": f"PLAINTEXT://{listening}", "advertised.listeners": f"PLAINTEXT://{wrong}"}
    with BrokerProcess(tmp_path, settings):
        assert run(["cluster", "describe", "--json", "-b", listening]) == 0

    output, warning = capsys.readouterr()
    assert json.loads(output)["brokers"][0]["version"] is None
    assert "Node 1 cannot be reached" in warning
    assert wrong in warning
