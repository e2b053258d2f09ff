"""`millstream quotas`, also with the options of kafka-configs."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest
from support.processes.broker_process import BrokerProcess

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

Run = Callable[..., str]


@pytest.fixture
def quotas(broker: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> Run:
    """Runs `millstream quotas` and checks its exit code. Returns stdout, or stderr if `code` is not 0."""

    def call(arguments: str, code: int = 0) -> str:
        capfd.readouterr()
        exit_code = run(["quotas", *arguments.split(" "), "--bootstrap-server", broker.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.err if code else output.out

    return call


def listed(output: str) -> list[str]:
    return [" ".join(str(value) for value in row.values() if value is not None) for row in json.loads(output)]


def test_quotas_are_set_listed_and_deleted(quotas: Run) -> None:
    quotas("set producer_byte_rate=1000 request_percentage=12.5 --user alice")
    quotas("set consumer_byte_rate=2000 --user-defaults --client app")
    quotas("set connection_creation_rate=3 --ip 127.0.0.9")
    assert listed(quotas("list --user alice --json")) == [
        "alice producer_byte_rate 1000",
        "alice request_percentage 12.5",
    ]
    assert listed(quotas("list --user-defaults --json")) == ["<default> app consumer_byte_rate 2000"]
    quotas("delete producer_byte_rate request_percentage --user alice")
    quotas("delete consumer_byte_rate --user-defaults --client app")
    assert listed(quotas("list --json")) == ["127.0.0.9 connection_creation_rate 3"]
    quotas("delete connection_creation_rate --ip 127.0.0.9")


def test_numbers_of_changes_have_singular_and_plural(broker: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> None:
    for quotas, said in (
        ({"producer_byte_rate": "1"}, "1 quota"),
        ({"producer_byte_rate": "2", "consumer_byte_rate": "2"}, "2 quotas"),
    ):
        named = ["--user", "carol", "-b", broker.bootstrap]
        assert run(["quotas", "set", *(f"{key}={value}" for key, value in quotas.items()), *named]) == 0
        assert run(["quotas", "delete", *quotas, *named]) == 0
        assert capfd.readouterr().err == f"Set {said}.\nDeleted {said}.\n"


def test_delete_counts_only_the_quotas_that_the_entity_had(quotas: Run) -> None:
    quotas("set producer_byte_rate=1 --user dora")
    quotas("set consumer_byte_rate=1 --user dora --client app")
    quotas("set connection_creation_rate=9 --ip 2001:db8::9")

    assert json.loads(quotas("delete producer_byte_rate consumer_byte_rate --user dora --json")) == {"deleted": 1}
    assert json.loads(quotas("delete consumer_byte_rate --user dora --client app --json")) == {"deleted": 1}
    assert json.loads(quotas("delete connection_creation_rate --ip 2001:db8:0::9 --json")) == {"deleted": 1}


def test_user_with_the_prefix_of_acls_is_refused_unless_it_is_meant(broker, capfd):
    named = ["--user", "User:erin", "-b", broker.bootstrap]

    assert run(["quotas", "set", "producer_byte_rate=1", *named]) == 2
    assert run(["quotas", "list", "--json", *named]) == 0
    assert capfd.readouterr().out == "[]\n"

    assert run(["quotas", "set", "producer_byte_rate=1", "--as-written", *named]) == 0
    assert run(["quotas", "delete", "producer_byte_rate", *named]) == 0


def test_options_of_kafka_configs_work(quotas: Run) -> None:
    quotas(
        "--alter --add-config producer_byte_rate=1,consumer_byte_rate=2 --entity-type users --entity-name bob "
        "--entity-type clients --entity-default"
    )
    assert listed(quotas("--describe --entity-type users --entity-name bob --json")) == [
        "bob <default> consumer_byte_rate 2",
        "bob <default> producer_byte_rate 1",
    ]
    quotas(
        "--alter --delete-config producer_byte_rate,consumer_byte_rate --entity-type users --entity-type clients "
        "--entity-name bob --entity-default"
    )
    assert listed(quotas("--describe --entity-type users --json")) == []


def test_invalid_quotas_are_rejected(quotas: Run) -> None:
    assert "name a user" in quotas("set producer_byte_rate=1", code=2)
    assert "not a number" in quotas("set producer_byte_rate=fast --user a", code=2)
    assert "not both" in quotas("list --user a --user-defaults", code=2)
    assert "millstream configs" in quotas("--describe --entity-type topics", code=2)
    assert "greater than 0" in quotas("set producer_byte_rate=0 --user a", code=1)
