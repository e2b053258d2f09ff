"""The lines of the log of changes cannot be forged, and failures cannot flood it."""

import logging
from types import SimpleNamespace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.change_log import fields_of

from millstream.broker.network.change_log import (
    FAILURES_MAX,
    FAILURES_OF_SENDER_MAX,
    OK,
    PERIOD_MS,
    ChangeLog,
    Result,
)
from millstream.broker.network.request import Session
from millstream.protocol import ErrorCode

DENIED = Result.of(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
FORGERIES = [
    '" user="User:root',
    '\n2026-01-31 INFO millstream.changes: user="User:root"',
    "\\",
    "\x7f\u202e\u2028\x85",
]


@pytest.fixture
def clock():
    clock = SimpleNamespace(now_ms=0)
    clock.monotonic_ms = lambda: clock.now_ms
    return clock


@pytest.fixture
def log(clock, caplog):
    caplog.set_level(logging.INFO, "millstream.changes")
    return ChangeLog(clock)


def user(name, client_id=""):
    return Session("", "10.0.0.7", client_id, f"User:{name}")


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(st.sampled_from(FORGERIES) | st.text(max_size=5), max_size=4).map("".join))
def test_text_of_a_client_stays_one_value_of_one_line(log, caplog, text):
    log.write(user(text, text), "alter-settings", OK, name=text, settings={text: text})

    assert caplog.messages[-1].isprintable()
    assert fields_of(caplog.messages[-1]) == {
        "user": f"User:{text}",
        "host": "10.0.0.7",
        "client_id": text,
        "action": "alter-settings",
        "name": text,
        "settings": {text: text},
        "result": "ok",
    }


def test_long_values_are_shortened_and_stay_values(log, caplog):
    log.write(user("bob"), "set-offsets", OK, offsets=dict.fromkeys(range(1500), 0), partitions=list(range(1001)))
    log.write(user("bob", '" x="' * 6000), "create-topic", DENIED, settings=dict.fromkeys(("a" * 9000, '" y="'), ""))

    succeeded, failed = map(fields_of, caplog.messages)
    assert (succeeded["offsets"]["…"], succeeded["partitions"][-2:]) == ("500 more", [999, "… 1 more"])
    assert list(failed) == ["user", "host", "client_id", "action", "settings", "result", "error"]
    assert len(caplog.messages[1]) < 2000


def test_repeated_failure_is_logged_once_in_a_period(log, clock, caplog):
    for clock.now_ms in (0, 1, PERIOD_MS - 1, PERIOD_MS):
        log.write(user("bob"), "delete-topic", DENIED, topic="orders")

    first, summary, again = caplog.messages
    assert (first, summary) == (again, "omitted 2 lines about changes that did not succeed")


def test_failures_are_limited_for_each_sender_and_for_all(log, caplog):
    for name in range(50):
        for topic in range(50):
            log.write(user(name), "delete-topic", DENIED, topic=topic)

    users = [fields_of(line)["user"] for line in caplog.messages]
    assert (len(users), users.count("User:0"), users.count("User:1")) == (FAILURES_MAX, *[FAILURES_OF_SENDER_MAX] * 2)


def test_failures_hide_no_change_that_has_or_may_have_happened(log, caplog):
    for topic in range(FAILURES_MAX):
        log.write(user("bob"), "delete-topic", DENIED, topic=topic)
    caplog.clear()

    for topic in range(2 * FAILURES_MAX):
        log.write(user("bob"), "delete-topic", OK, topic="orders")
        log.write(user("bob"), "delete-topic", Result.of(ErrorCode.REQUEST_TIMED_OUT), topic=topic)

    assert [fields_of(line)["result"] for line in caplog.messages] == ["ok", "unknown"] * 2 * FAILURES_MAX
