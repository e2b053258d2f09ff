"""Commands name the records that they give up, and those that retention will delete after them."""

from __future__ import annotations

import time
import uuid

import pytest
from support.mirrors.commands import Commands, delete_mirrors, values
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow
WARNING = "older than retention.ms"


@pytest.fixture(scope="module")
def east(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("east")) as node:
        yield node.bootstrap


@pytest.fixture(scope="module")
def west(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("west")) as node:
        yield node.bootstrap


@pytest.fixture
def topic():
    return uuid.uuid4().hex


def days_ago(days):
    return int((time.time() - days * 86_400) * 1000)


def write(bootstrap, topic, value, count, age_days=0):
    deliver(producer(bootstrap), topic, [{"value": value, "timestamp": days_ago(age_days)}] * count)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("age_days", "warns"), [(8, True), (6, False)])
def test_mirror_warns_of_records_that_the_retention_of_the_copy_deletes(east, west, topic, capfd, age_days, warns):
    create_topic(east, topic, configs={"retention.ms": "-1"})
    write(east, topic, b"early", 1, age_days)
    mirror, options = Commands(topic, west, capfd), ["--from", east, "--set=topic.properties.exclude=retention.ms"]

    results = [mirror.run("create", *options, "--topics", topic, "--prefix", "once.", "--once")]
    mirror.create(*options)
    mirror.wait_until_synced()
    results += [mirror.run("promote", "--dry-run"), mirror.run("failover")]

    assert [(code, WARNING in said) for code, said in results] == [(0, warns)] * 3, results
    delete_mirrors(west)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("own_count", "is_emptied"), [(0, False), (5, False), (5, True)])
def test_failback_names_what_it_deletes_and_skips_nothing(east, west, topic, capfd, own_count, is_emptied):
    write(east, topic, b"common", 10)
    Commands(topic, west, capfd).create("--from", east, "--once")
    write(east, topic, b"east", own_count)
    write(west, topic, b"west", 20)
    if is_emptied:
        assert not run(["topics", "empty", topic, "--yes", "-b", east])
    back, before = Commands(topic, east, capfd), values(east, topic)
    create = ("create", "--from", west, "--topics", topic, "--existing", "--once")

    code, said = back.run(*create, "--dry-run")
    expected = [f"{topic}-0 loses the offsets 10 to 14, whose records the source lacks."] * (b"east" in before)
    assert (code, said.splitlines()[:-1], values(east, topic)) == (0, expected, before)

    assert back.run(*create)[0] == 0
    assert values(east, topic) == values(west, topic)
