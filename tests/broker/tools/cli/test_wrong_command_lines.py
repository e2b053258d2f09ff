"""A command line that is wrong for every cluster ends with 2, also while no broker answers. Scripts retry after 1."""

import socket

import pytest

from millstream.broker.tools.cli.app import run

WRONG = """
consume t --from yesterday
consume t --from yesterday --group g
consume t --partition -1
consume t --format %z
consume t --schema-registry ftp://127.0.0.1
consume --include (
produce t --file missing
produce t --header x
offsets t --at noon
offsets t:x
offsets t --partitions x
offsets --topic-partitions t:1-2-3
topics list --matching (
topics describe --topic *
topics delete --matching (
topics create t --replica-assignment 1:x
topics create t --replica-assignment 1 --partitions 2
topics list --command-config missing
records delete t --to-datetime 31.01.2026
records delete --file missing
groups list --state sleepy
groups reset-offsets g -t t --to-datetime noon
groups reset-offsets g -t t:x --to-earliest
groups reset-offsets g --from-file=missing
groups reset-offsets g --from-file .
groups delete-offsets g -t t:x
configs alter topic t --set x
configs alter topic t
configs describe broker one
acls create --allow alice --topic t
quotas set producer_byte_rate=much --user a
partitions apply missing
partitions plan t --to x
partitions move t --to x
quorum add 4 --address a:b
features upgrade metadata.version=x
mirrors create m --from 127.0.0.1:port
mirrors create m --from 127.0.0.1:1 --from-time noon
apply missing
bench --duration long
bench --acks 3
bench --payload-file missing
bench --csv-output missing/a.csv
"""


@pytest.fixture
def no_broker(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield ["-b", f"127.0.0.1:{unused.getsockname()[1]}"]


@pytest.mark.parametrize("line", WRONG.strip().splitlines())
def test_wrong_command_line_ends_with_2(line, no_broker, capfd):
    assert run([*line.split(), *no_broker]) == 2
    assert "No such option" not in capfd.readouterr().err


@pytest.mark.usefixtures("no_broker")
@pytest.mark.parametrize("line", ["log dump missing", "backup to --data missing", "restore missing", "bench -b a:b"])
def test_wrong_path_or_address_ends_with_2(line):
    assert run(line.split()) == 2


@pytest.mark.parametrize("line", ["consume t --from -5", "offsets t --at 2026-01-31", "bench --duration 1s"])
def test_right_command_line_ends_with_1_when_no_broker_answers(line, no_broker):
    assert run([*line.split(), *no_broker]) == 1
