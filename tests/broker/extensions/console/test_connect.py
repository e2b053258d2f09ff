"""Connectors of Kafka Connect in the console."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Coroutine, Iterator
from contextlib import closing
from typing import Any

import pytest
from support.processes.connect_worker import ConnectWorker
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports

from millstream.broker.config import ConfigError, load_config
from millstream.broker.extensions.console.connect.connect_clusters import ConnectClusters
from millstream.broker.extensions.console.connect.connect_pages import (
    CONNECTORS_SHOWN,
    connect_page,
    connector_page,
    creation_page,
)
from millstream.broker.extensions.console.connect.connect_worker import Worker
from millstream.broker.extensions.console.connect.connector_settings import read_settings, settings_text
from millstream.broker.network.http import HttpError


@pytest.fixture
def worker() -> Iterator[ConnectWorker]:
    worker = ConnectWorker()
    yield worker
    worker.close()


def test_connectors_have_their_state_tasks_and_error(worker: ConnectWorker) -> None:
    worker.add("<b>archive</b>/ü", "RUNNING", "RUNNING", "FAILED", **{"db.password": "hunter2", "topics": "orders"})

    view = asyncio.run(ConnectClusters(worker.url).read())

    [connector] = view.connectors
    assert (connector.state, [task.state for task in connector.tasks]) == ("RUNNING", ["RUNNING", "FAILED"])
    assert (connector.settings["topics"], connector.failed) == ("orders", 1)
    pages = str(connect_page(view)) + str(connector_page(connector))
    assert "ConnectException: jdbc:mysql://(hidden)@db/x is down" in pages
    assert "1 of 2 running" in pages
    assert "&lt;b&gt;archive" in pages
    for secret in ("hunter2", "s3cret", "alice", "<b>archive"):
        assert secret not in pages


def test_connector_is_paused_resumed_and_restarted(worker: ConnectWorker) -> None:
    worker.add("a/b", "RUNNING", "FAILED")

    async def use() -> list[str]:
        clusters = ConnectClusters(worker.url)
        states = []
        for action in ("pause", "resume"):
            await clusters.change(worker.address, "a/b", {"action": action})
            states.append((await clusters.find(worker.address, "a/b")).state)
        await clusters.change(worker.address, "a/b", {"action": "restart"})
        await clusters.change(worker.address, "a/b", {"action": "restart", "task": "0"})
        return states

    assert asyncio.run(use()) == ["PAUSED", "RUNNING"]
    assert worker.requests[2:] == [
        "POST /connectors/a%2Fb/restart?includeTasks=true",
        "POST /connectors/a%2Fb/tasks/0/restart",
    ]


def test_connector_is_created_from_lines_or_json_changed_and_deleted(worker: ConnectWorker) -> None:
    manual = '{"name": "b", "config": {"connector.class": "org.example.FileSink", "file": "x", "tasks.max": 2}}'

    async def use() -> tuple[dict[str, str], list[str]]:
        clusters = ConnectClusters(worker.url)
        lines = "# a comment\r\nconnector.class = org.example.FileSink\r\n\r\nfile=a=b"
        names = [await clusters.create(worker.address, {"name": "a", "settings": lines})]
        names.append(await clusters.create(worker.address, {"name": "", "settings": manual}))
        await clusters.change(worker.address, "a", {"action": "settings", "settings": "file=c"})
        changed = (await clusters.find(worker.address, "a")).settings
        await clusters.change(worker.address, "a", {"action": "delete", "confirm": "a"})
        return changed, names

    assert asyncio.run(use()) == ({"file": "c", "name": "a"}, ["a", "b"])
    assert list(worker.connectors) == ["b"]
    assert worker.connectors["b"]["info"]["config"]["tasks.max"] == "2"


def test_hidden_passwords_stay_when_other_settings_change(worker: ConnectWorker) -> None:
    worker.add("a", "RUNNING", **{"db.password": "hunter2", "url": "jdbc:x?password=hunter3&a=1", "topics": "one"})
    clusters = ConnectClusters(worker.url)
    typed = settings_text({**asyncio.run(clusters.find(worker.address, "a")).settings, "topics": "two"})
    assert "hunter" not in typed

    asyncio.run(clusters.change(worker.address, "a", {"action": "settings", "settings": typed}))

    config = worker.connectors["a"]["info"]["config"]
    assert (config["db.password"], config["topics"]) == ("hunter2", "two")
    assert config["url"] == "jdbc:x?password=hunter3&a=1"
    form = {"action": "settings", "settings": typed.replace("a=1", "a=2")}
    assert "type the whole value of url" in refusal(clusters.change(worker.address, "a", form))


@pytest.mark.parametrize(
    "answer",
    [
        (409, "Cannot complete request momentarily due to stale configuration"),
        (500, "Request cannot be completed because a rebalance is expected"),
    ],
)
def test_pages_wait_for_the_end_of_a_rebalance(worker: ConnectWorker, answer: tuple[int, str]) -> None:
    worker.add("a", "RUNNING")
    clusters = ConnectClusters(worker.url)
    worker.refusals = [answer, answer]
    assert asyncio.run(clusters.find(worker.address, "a")).state == "RUNNING"
    worker.refusals = [answer]
    assert "Try again in a few seconds" in refusal(clusters.change(worker.address, "a", {"action": "pause"}))


def test_settings_with_line_breaks_stay_the_same() -> None:
    for settings in ({"a": "b=c", "d": ""}, {"query": "select 1\nfrom x", "e": " "}):
        assert read_settings(settings_text(settings)) == settings


def test_spaces_in_the_settings_of_a_connector_stay() -> None:
    typed = "connector.class= FileSink \r\n db.password= top secret \r\nseparator= \r\n \r\n# old=1\nprefix =  a\u2028b"

    assert read_settings(typed) == {
        "connector.class": "FileSink",
        "db.password": " top secret ",
        "separator": " ",
        "prefix": " a\u2028b",
    }


def test_page_of_a_new_connector_names_the_required_settings(worker: ConnectWorker) -> None:
    view = asyncio.run(ConnectClusters(worker.url).choices(worker.address, "org.example.FileSink"))
    text = str(creation_page(view))
    assert "connector.class=org.example.FileSink\ntasks.max=1\ntopics=\nfile=" in text
    assert "Where to write." in text


def refusal(coroutine: Coroutine[Any, Any, object]) -> str:
    with pytest.raises(HttpError) as refused:
        asyncio.run(coroutine)
    return str(refused.value)


def test_refusals_say_what_to_do_and_never_name_the_login(worker: ConnectWorker) -> None:
    clusters = ConnectClusters(worker.url)
    assert "Connector missing not found" in refusal(clusters.find(worker.address, "missing"))
    assert "connect.url does not name elsewhere" in refusal(clusters.find("elsewhere", "a"))
    assert "action must be one of restart, pause, resume" in refusal(
        clusters.change(worker.address, "a", {"action": "x"})
    )
    for typed, reason in {
        "connector.class=x": 'Missing required configuration "file"',
        "connector.class": "Write it like topics=orders",
        '{"file": ': "not valid JSON",
        '{"file": ["a"]}': 'must be text, such as "orders,payments"',
    }.items():
        refused = refusal(clusters.create(worker.address, {"name": "a", "settings": typed}))
        assert reason in refused
        assert "config/validate" not in refused
    hidden = refusal(clusters.create(worker.address, {"name": "a", "settings": "file=x\ndb.password=(hidden)"}))
    assert "type the whole value of db.password" in hidden
    assert "there is no connector .." in refusal(clusters.choices(worker.address, ".."))
    assert "type a name" in refusal(clusters.create(worker.address, {"settings": "file=x"}))
    worker.add("a", "RUNNING")
    for action in ("delete", "forget"):
        assert "type its name" in refusal(clusters.change(worker.address, "a", {"action": action}))
    wrong = ConnectClusters(worker.url.replace("s3cret", "wrong"))
    reason = refusal(wrong.find(worker.address, "a"))
    assert "Set connect.url=http://USER:PASSWORD@HOST:8083" in reason
    assert "wrong" not in reason


@pytest.mark.parametrize("name", ["eu/orders", "100%", "a\\b", "{env}-sink", "a\tb", "\ud83d", ".", "..", "x" * 501])
def test_name_that_connect_cannot_show_is_refused_before_anything_is_created(worker: ConnectWorker, name: str) -> None:
    clusters = ConnectClusters(worker.url)

    for form in ({"name": name, "settings": "file=x"}, {"settings": json.dumps({"name": name, "file": "x"})}):
        assert "choose" in refusal(clusters.create(worker.address, form)).lower()

    assert not worker.connectors


def test_page_of_a_connector_says_if_connect_refuses_its_name(worker: ConnectWorker) -> None:
    worker.refusals = [(400, "")]

    assert "in its name, although it lists it" in refusal(ConnectClusters(worker.url).find(worker.address, "a/b"))


def test_names_are_found_without_the_states(worker: ConnectWorker) -> None:
    worker.add("archive", "RUNNING")
    notes: list[str] = []
    assert asyncio.run(ConnectClusters(worker.url).names(notes, 5)) == {worker.address: ["archive"]}
    assert notes == []


def test_page_names_an_address_that_is_no_connect_worker(worker: ConnectWorker) -> None:
    worker.connectors = [{"name": "something else"}]  # type: ignore[assignment]

    view = asyncio.run(ConnectClusters(worker.url).read())

    assert view.connectors == []
    assert view.notes == [f"Kafka Connect at {worker.address} did not answer like Kafka Connect. See connect.url."]


def test_login_with_special_characters_is_not_taken_for_the_host(worker: ConnectWorker) -> None:
    worker.add("archive", "RUNNING")
    clusters = ConnectClusters(worker.url.replace("s3cret%3A%40", "s3cret:@"))
    assert [each.name for each in asyncio.run(clusters.read()).connectors] == ["archive"]
    assert Worker("http://alice:a/b?c#d@127.0.0.1:1/eu").name == "127.0.0.1:1/eu"


def test_clusters_behind_one_proxy_have_names_of_their_own() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"

    view = asyncio.run(ConnectClusters(f"http://{address}/eu/,http://a:b@{address}/us").read())

    assert view.clusters == [f"{address}/eu", f"{address}/us"]


@pytest.mark.parametrize(
    "value",
    [
        "redis://:hunter2@cache:6379",
        "https://hunter2@git.example/x",
        "jdbc:postgresql://db/orders?user=alice&password=hunter2&ssl=true",
        "jdbc:sqlserver://db;user=alice;Password=hunter2;encrypt=true",
        "jdbc:mysql://root:hun@hunter2@db/x",
        "jdbc:oracle:thin:scott/hunter2@//db:1521/x",
        'PlainLoginModule required username="a" password="hun hunter2";',
    ],
)
def test_passwords_in_addresses_are_hidden(worker: ConnectWorker, value: str) -> None:
    worker.add("archive", "RUNNING", **{"connection.url": value})

    [connector] = asyncio.run(ConnectClusters(worker.url).read()).connectors

    assert "hunter2" not in connector.settings["connection.url"]
    assert "(hidden)" in connector.settings["connection.url"]


def test_silent_and_missing_workers_cost_a_page_only_a_limited_time(worker: ConnectWorker) -> None:
    [port] = free_ports(1)
    with closing(ConnectWorker()) as good:
        good.add("archive", "RUNNING")
        worker.is_silent = True
        urls = f"{worker.url}, http://127.0.0.1:{port},{good.url}"

        # On a busy machine, the good worker can miss the short timeout, too.
        views = (asyncio.run(ConnectClusters(urls).read(timeout_s=timeout_s)) for timeout_s in (0.2, 2, 20))
        view = next(view for view in views if view.connectors)

    assert [connector.name for connector in view.connectors] == ["archive"]
    notes = " ".join(view.notes)
    assert f"{worker.address} did not answer" in notes
    assert f"127.0.0.1:{port} cannot be reached" in notes
    assert "s3cret" not in str(view)


def test_address_is_checked_at_the_start_and_never_shown() -> None:
    with pytest.raises(ConfigError, match="addresses such as") as refused:
        load_config(config_file=None, environ={}, settings=["connect.url=alice:s3cret@host"])
    assert "s3cret" not in str(refused.value)
    config = load_config(config_file=None, environ={}, settings=["connect.url=http://alice:s3cret@host"])
    assert "s3cret" not in repr(config)


@pytest.mark.exhaustive
def test_connector_can_have_the_name_of_a_page_of_topics(console: ConsoleClient) -> None:
    for name in ("events", "download"):
        assert console.refusal(f"/connect/worker/{name}") == (404, "connect.url does not name worker")


SECRETS = {
    "pin": "hunter2",
    "value.converter.pin": "hunter3",
    "transforms.lock.pin": "${hunter4",
    "keyfile": '{"private_key": "hunter5"}',
    "headers": "Authorization: Bearer hunter6",
}
ORDINARY = {"file": "orders.txt", "value.converter": "C", "transforms.lock.type": "T$Value", "secret": "${env:A}"}


def test_declared_secrets_are_hidden_in_settings_traces_and_refusals_and_survive_a_change(worker):
    worker.add("a", "RUNNING", "FAILED", **SECRETS, **ORDINARY)
    worker.connectors["a"]["status"]["tasks"][0]["trace"] = "cannot log in with hunter2"
    clusters = ConnectClusters(worker.url)

    view = asyncio.run(clusters.find(worker.address, "a"))
    form = {"action": "settings", "settings": settings_text(view.settings)}
    asyncio.run(clusters.change(worker.address, "a", form))
    refused = refusal(clusters.change(worker.address, "a", form | {"settings": form["settings"] + "\nfile="}))

    assert "Invalid settings" in refused
    assert "hunter" not in f"{view} {asyncio.run(clusters.read())} {refused}"
    assert ORDINARY.items() <= view.settings.items()
    assert SECRETS.items() <= worker.connectors["a"]["info"]["config"].items()


@pytest.mark.parametrize("status", [404, 500])
def test_all_settings_are_hidden_while_the_declarations_are_missing(worker, status):
    worker.add("a", "RUNNING", file="x", password="hunter2")
    worker.plugin_status = status
    clusters = ConnectClusters(worker.url)

    view = asyncio.run(clusters.find(worker.address, "a"))

    assert (view.settings["file"], view.settings["password"]) == ("(hidden)", "(hidden)")
    assert "all are hidden" in str(connector_page(view))
    worker.plugin_status = 200
    assert asyncio.run(clusters.find(worker.address, "a")).secrets_note == "Passwords and keys are hidden."


def test_failed_connector_is_shown_when_the_list_is_shortened(worker: ConnectWorker) -> None:
    for number in range(CONNECTORS_SHOWN):
        worker.add(f"a-{number}", "RUNNING")
    worker.add("z-broken", "RUNNING", "FAILED")

    view = asyncio.run(ConnectClusters(worker.url).read(timeout_s=60))

    assert "z-broken" in connect_page(view)
