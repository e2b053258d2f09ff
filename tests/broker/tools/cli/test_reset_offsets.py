"""`millstream groups` with several groups, and with the CSV files of kafka-consumer-groups."""

from __future__ import annotations

import csv
import json
from collections.abc import Callable
from pathlib import Path

import pytest
from support.boxed_text import unwrapped
from support.processes.broker_process import BrokerProcess

from millstream.broker.client.groups import delete_group, list_groups
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.groups.offset_files import read_group_offsets
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.slow

Command = Callable[..., str]


@pytest.fixture
def command(broker: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> Command:
    """Runs a command. Returns stdout, or stderr if `code` is not 0."""

    def call(*arguments: str, code: int = 0) -> str:
        capfd.readouterr()
        exit_code = run([*arguments, "-b", broker.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.err if code else output.out

    return call


@pytest.fixture
def groups(broker: BrokerProcess, command: Command) -> None:
    """The group `a` has committed offset 3 of `orders-0`, and `b` 1 of `orders-1`. Each partition has 5 records."""
    with connected(broker.bootstrap) as client:
        for group in list_groups(client):
            delete_group(client, group.group_id)
        if "orders" not in command("topics", "list", "--names"):
            command("topics", "create", "orders", "--partitions", "2")
            producer = Producer(client, "orders")
            for number in range(10):
                producer.add(None, b"x", [], partition=number % 2, timestamp=1_700_000_000_000)
            producer.flush()
        commit_offsets(client, "a", {("orders", 0): 3})
        commit_offsets(client, "b", {("orders", 1): 1})


@pytest.mark.usefixtures("groups")
def test_exported_offsets_can_be_restored(broker: BrokerProcess, command: Command, tmp_path: Path) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text(
        command("groups", "--reset-offsets", "--group", "a", "--topic", "orders", "--to-current", "--export")
    )
    assert file.read_text() == "orders,0,3\norders,1,5\n"  # as Kafka prints it

    command("groups", "reset-offsets", "a", "-t", "orders", "--to-earliest", "--execute")
    command("groups", "--reset-offsets", "--group", "a", "--from-file", str(file), "--execute")

    with connected(broker.bootstrap) as client:
        assert committed_offsets(client, "a") == {("orders", 0): 3, ("orders", 1): 5}


@pytest.mark.usefixtures("groups")
def test_all_groups_are_exported_and_reset_together(broker: BrokerProcess, command: Command, tmp_path: Path) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text(command("groups", "reset-offsets", "--all-groups", "--all-topics", "--to-current", "--export"))
    assert file.read_text() == "a,orders,0,3\nb,orders,1,1\n"

    reset = json.loads(
        command("groups", "reset-offsets", "--all-groups", "--all-topics", "--by-duration", "PT1H", "--json")
    )
    assert [(each["group"], each["offsets"][0]["after"]) for each in reset] == [("a", 5), ("b", 5)]
    command("groups", "reset-offsets", "--all-groups", "--all-topics", "--by-duration", "P99999D", "--execute")
    with connected(broker.bootstrap) as client:
        assert committed_offsets(client, "a") == {("orders", 0): 0}
        command("groups", "reset-offsets", "a", "b", "--from-file", str(file), "--execute")
        assert committed_offsets(client, "b") == {("orders", 1): 1}

    assert len(json.loads(command("groups", "describe", "--all-groups", "--json"))) == 2
    command("groups", "delete", "--all-groups")
    assert "there are no consumer groups" in command("groups", "describe", "--all-groups", code=1)


@pytest.mark.usefixtures("groups")
def test_group_with_an_invisible_character_is_exported_and_reset(
    broker: BrokerProcess, command: Command, tmp_path: Path
) -> None:
    file = tmp_path / "offsets.csv"
    with connected(broker.bootstrap) as client:
        commit_offsets(client, "gr\u200boup", {("orders", 0): 2})
        file.write_text(command("groups", "reset-offsets", "--all-groups", "--all-topics", "--to-current", "--export"))
        commit_offsets(client, "gr\u200boup", {("orders", 0): 4})

        command("groups", "reset-offsets", "--all-groups", "--from-file", str(file), "--execute")

        assert committed_offsets(client, "gr\u200boup") == {("orders", 0): 2}


@pytest.mark.usefixtures("groups")
def test_groups_without_offsets_are_left_out_of_all_groups(
    broker: BrokerProcess, command: Command, tmp_path: Path
) -> None:
    from confluent_kafka import Consumer

    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "0-new", "enable.auto.commit": False})
    consumer.subscribe(["orders"])
    while not consumer.assignment():
        consumer.poll(0.1)
    consumer.close()
    file = tmp_path / "offsets.csv"

    file.write_text(command("groups", "reset-offsets", "--all-groups", "--all-topics", "--to-current", "--export"))
    assert file.read_text() == "a,orders,0,3\nb,orders,1,1\n"
    command("groups", "reset-offsets", "--all-groups", "--all-topics", "--to-earliest", "--execute")
    command("groups", "reset-offsets", "--all-groups", "--from-file", str(file), "--execute")

    with connected(broker.bootstrap) as client:
        assert [committed_offsets(client, group) for group in ("0-new", "a", "b")] == [
            {},
            {("orders", 0): 3},
            {("orders", 1): 1},
        ]
    file.write_text("other,orders,0,3\n")
    error = command("groups", "reset-offsets", "--all-groups", "--from-file", str(file), code=1)
    assert "there is no group" in error
    assert "name them: other" in error


@pytest.mark.usefixtures("groups")
@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["a", "--all-topics"], "exactly one of"),
        (["a", "--all-topics", "--by-duration", "30"], "PnDTnHnMnS"),
        (["a", "--all-topics", "--by-duration", "PT"], "PnDTnHnMnS"),
        (["a", "--all-topics", "--by-duration=-PT1H"], "PnDTnHnMnS"),
        (["--all-topics", "--to-current"], "--all-groups"),
        (["a", "--all-groups", "--all-topics", "--to-current"], "--all-groups"),
    ],
)
def test_incomplete_resets_are_refused(arguments: list[str], problem: str, command: Command) -> None:
    assert problem in command("groups", "reset-offsets", *arguments, code=2)


@pytest.mark.parametrize(
    "text",
    ["a,orders,0,3\n , \n", "\ufeffa;orders;0;3\r\n;;;\r\n", "a\torders\t0\t3", '\n"a", "orders", 0, 3\n'],
    ids=["blank line", "spreadsheet", "tabs", "quoted"],
)
def test_offsets_are_read_as_spreadsheets_save_them(text: str, tmp_path: Path) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text(text, newline="")

    assert read_group_offsets(str(file)) == {"a": {("orders", 0): 3}}


@pytest.mark.usefixtures("groups")
def test_invalid_line_of_a_file_is_named(command: Command, tmp_path: Path) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text("orders,0,3\norders,0\n")
    assert "line 2" in unwrapped(command("groups", "reset-offsets", "a", "--from-file", str(file), code=2))


def test_members_of_a_group_are_shown_with_their_partitions(broker: BrokerProcess, command: Command) -> None:
    from confluent_kafka import Consumer

    command("topics", "create", "shared")
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "m", "client.id": "reader"})
    consumer.subscribe(["shared"])
    while not consumer.assignment():
        consumer.poll(0.1)
    output = command("groups", "--describe", "--group", "m", "--members")
    consumer.close()
    assert "ASSIGNMENT" in output
    assert "shared-0" in output
    assert "reader" in output


@pytest.mark.usefixtures("groups")
@pytest.mark.parametrize("mode", ["--dry-run", "--execute"])
@pytest.mark.parametrize(
    ("target", "after", "problem"),
    [
        ("--from-file FILE", 5, "99999999 is after the end"),
        ("-t orders:0 --to-offset 6", 5, "6 is after the end"),
        ("-t orders:0 --shift-by 7", 5, "10 is after the end"),
        ("-t orders:0 --shift-by -4", 0, "-1 is before the earliest"),
        ("-t orders:0 --to-offset 5", 5, None),
        ("-t orders:0 --shift-by -3", 0, None),
    ],
)
def test_warning_is_printed_only_when_an_offset_is_outside_its_partition(
    target: str,
    after: int,
    problem: str | None,
    mode: str,
    broker: BrokerProcess,
    tmp_path: Path,
    capfd: pytest.CaptureFixture[str],
) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text("orders,0,99999999\n")
    options = [str(file) if each == "FILE" else each for each in target.split()]
    capfd.readouterr()

    assert run(["groups", "reset-offsets", "a", *options, mode, "--json", "-b", broker.bootstrap]) == 0

    output = capfd.readouterr()
    assert [row["after"] for row in json.loads(output.out)["offsets"]] == [after]
    warning = f"Warning: the offset {problem} offset of orders-0, so the new offset of group a is {after}.\n"
    effect = "skips the messages of 2 offsets" if after else "reads the messages of 3 offsets again"
    assert output.err == (warning if problem else "") + f"The group loses its present offsets.\nThe group a {effect}.\n"


@pytest.mark.usefixtures("groups")
@pytest.mark.parametrize("options", [[], ["--as-written"]])
def test_names_that_look_like_formulas_are_guarded_and_restored(broker, command, tmp_path, options):
    offsets = {"=1+2": 1, "'=1+2": 2, "@a": 3, "a;+b": 4, "-c,d": 5, "-7": 1, "\t=e": 2}
    with connected(broker.bootstrap) as client:
        for group, offset in offsets.items():
            commit_offsets(client, group, {("orders", 0): offset})
        reset = ("groups", "reset-offsets", "--all-groups")
        exported = command(*reset, "--all-topics", "--to-current", "--export", *options)
        (tmp_path / "o.csv").write_text(exported)
        command(*reset, "--all-topics", "--to-earliest", "--execute")

        command(*reset, "--from-file", str(tmp_path / "o.csv"), "--execute")

        assert {group: committed_offsets(client, group)["orders", 0] for group in offsets} == offsets
    changed = {row[0] for row in csv.reader(exported.splitlines())} - {"a", "b", "\\t=e", *offsets}
    assert changed == (set() if options else {"''=1+2", "'@a", "a;'+b", "'-c,d"})


BEYOND_END = ("groups", "reset-offsets", "--beyond-end")


@pytest.mark.usefixtures("groups")
def test_only_positions_beyond_the_end_are_moved_in_groups_of_all_kinds(broker, command):
    first, second = ("orders", 0), ("orders", 1)
    everywhere = (*BEYOND_END, "--all-groups", "--all-topics", "--json")
    with connected(broker.bootstrap) as client:
        commit_offsets(client, "a", {second: 9})
        set_start_offsets(client, "workers", {first: 8, second: 2})

        assert not command(*BEYOND_END, "a", "-t", "orders:0", "--execute")
        assert "does not exist" in command(*BEYOND_END, "typo", "--all-topics", code=1)
        planned = {each["group"]: each["offsets"] for each in json.loads(command(*everywhere))}
        assert planned.keys() == {"a", "workers"}
        assert planned["a"] == [{"topic": "orders", "partition": 1, "before": 9, "after": 5}]
        assert committed_offsets(client, "a")[second] == 9

        command(*everywhere, "--execute")

        assert committed_offsets(client, "a") == {first: 3, second: 5}
        assert {one: each.start for one, each in share_offsets(client, "workers").items()} == {first: 5, second: 2}
        assert json.loads(command(*everywhere, "--execute")) == []


@pytest.mark.parametrize("options", [(), ("a", "--export"), ("a", "--share"), ("a", "--to-latest")])
def test_beyond_end_refuses_what_it_would_ignore(command, options):
    assert command(*BEYOND_END, "--all-topics", *options, code=2)
