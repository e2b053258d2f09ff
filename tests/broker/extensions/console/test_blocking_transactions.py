"""The console and the commands list the transactions that hold consumers back, and abort one."""

import json

import pytest
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker.client.comparing import Log
from millstream.broker.client.errors import ClientError
from millstream.broker.operations.transactions import may_describe_all_ids
from millstream.broker.tools.cli.app import run
from millstream.protocol import KafkaError

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ABORTED = {"topic": "orders", "partition": 0, "start_offset": 1}


@pytest.fixture
def node(tmp_path):
    with ThreadNode(tmp_path, {"admin.port": str(free_ports(1)[0])}) as running:
        running.create("orders", "a")
        running.create("payments")
        yield running


@pytest.fixture
def producer(node):
    """Its transaction has written to both topics, and hides the record c."""
    producer = node.begin("payments", "p", node.begin("orders", "b"))
    node.write("orders", "c")
    return producer


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture
def command(node, capsys):
    def output(words, code=0):
        assert run([*words.split(), "-b", node.bootstrap]) == code
        printed = capsys.readouterr()
        return printed.err if code else printed.out

    return output


@pytest.fixture(params=["console", "command"])
def abort(request, console, command):
    if request.param == "command":
        return lambda: command("transactions abort orders -p 0 --start-offset 1")
    return lambda: console.submit("/transactions/abort", **ABORTED).confirm()


def listed(console, command, options=""):
    """What both the console and the command list."""
    lists = (
        console.view("/transactions")["blocking"],
        json.loads(command(f"transactions find-hanging --json {options}")),
    )
    first, second = ([(each["topic"], each["start_offset"], each["state"]) for each in rows] for rows in lists)
    assert first == second
    return first


def test_hanging_transaction_is_found_at_once_and_aborted(node, producer, console, command, abort):
    console.change("/topics/__transaction_state/delete", confirm="__transaction_state")
    assert listed(console, command) == [("orders", 1, "Hanging"), ("payments", 0, "Hanging")]
    assert "orders-0 Hanging" in text_of(console.page("/transactions"))

    abort()

    assert node.read("orders") == "ac"
    assert listed(console, command) == [("payments", 0, "Hanging")]


def test_open_transaction_is_aborted_in_all_its_partitions(node, producer, console, command, abort):
    assert listed(console, command, "--all") == [("orders", 1, "Ongoing"), ("payments", 0, "Ongoing")]
    assert command("transactions find-hanging --json").strip() == "[]"

    abort()

    with pytest.raises((KafkaError, ClientError)):
        producer.commit()
    wait_until(lambda: Log(node.client, ("payments", 0)).end())
    assert (node.read("orders"), node.read("payments")) == ("ac", "")


def test_abort_shows_its_effect_and_spares_a_later_transaction(node, producer, console):
    shown = console.submit("/transactions/abort", **ABORTED)
    assert "Its producer orders is fenced" in shown.text
    assert "orders-0, payments-0" in shown.text
    node.commit("orders", producer)
    node.begin("orders", "d", producer)

    assert "no open transaction" in console.refusal("/transactions/abort", ABORTED)[1]

    later = console.submit("/transactions/abort", **ABORTED | {"start_offset": 4})
    assert later.confirm() == CHANGED


def test_transaction_with_a_hidden_id_is_not_taken_for_a_hanging_one(tmp_path, capsys):
    settings = {"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}
    with ThreadNode(tmp_path, settings) as node:
        node.create("orders", "a")
        node.begin("orders", "b")
        address, abort = ["-b", node.bootstrap], ["transactions", "abort", "orders", "-p", "0", "--start-offset", "1"]
        assert may_describe_all_ids(node.client)
        acl = "acls create --allow User:other --operation all --transactional-id orders"
        assert run([*acl.split(), *address]) == 0

        assert run(["transactions", "find-hanging", "orders", *address]) == 0
        assert run([*abort, *address]) == 1

        printed = capsys.readouterr()
        assert "Unknown" in printed.out
        assert "add --accept-loss" in printed.err
        assert run([*abort, "--accept-loss", *address]) == 0
