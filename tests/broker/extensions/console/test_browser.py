"""A few daily tasks in a real browser. tests/toolchains/test_console.py does all of them."""

from __future__ import annotations

import pytest
from support.processes.console_client import ConsoleClient, console_url
from support.toolchains.browser import do_tasks

import millstream

pytestmark = pytest.mark.toolchain


def test_topic_is_created_filled_and_deleted_with_forms_alone(console: ConsoleClient) -> None:
    do_tasks(console.url, "create a topic with settings", "send a message with headers", "delete a topic")


def test_small_phone_shows_a_message_at_once_and_unfolds_the_options() -> None:
    with millstream.Cluster(settings={"admin.port": 0}) as cluster:
        cluster.create_topic("orders", partitions=2)
        cluster.produce("orders", [(f"key {number}", "one coffee") for number in range(100)])

        tasks = ("see the first message without scrolling", "read one partition from an offset")
        do_tasks(console_url(cluster.directory / "node-1" / "node.log"), *tasks, width=360, height=740, touch=True)
