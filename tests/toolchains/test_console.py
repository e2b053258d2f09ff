"""The console in a real browser: the tasks of every day, and a cluster under load that loses a node."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.console_client import console_url
from support.processes.ports import free_ports
from support.toolchains.browser import browser, do_tasks
from support.toolchains.clients import node_packages
from support.toolchains.connect_worker import connect_worker

import millstream

pytestmark = pytest.mark.toolchain

ADMIN = ("admin", "s3cret")
DESK = {"width": 1280, "height": 900}
PHONE = {"width": 390, "height": 844, "touch": True, "dark": True}


def test_every_page_works_in_a_browser_while_a_node_is_lost() -> None:
    program = browser()
    packages = node_packages()
    with millstream.Cluster(nodes=3, settings={"admin.port": 0}) as cluster:
        cluster.create_topic("orders", partitions=3)
        write_long_and_strange_texts(cluster)
        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        consumer = Consumer(
            {"bootstrap.servers": cluster.bootstrap, "group.id": "billing", "auto.offset.reset": "earliest"}
        )
        consumer.subscribe(["orders"])
        url = console_url(cluster.directory / "node-1" / "node.log")
        command = ["node", str(packages / "console.js"), program, url]
        visitor = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        assert visitor.stdout is not None
        is_killed = False
        output = []
        for number in range(100):
            producer.produce("orders", key=str(number % 10), value=f'{{"order": {number}}}')
        assert producer.flush(60) == 0
        assert consumer.consume(100, 60)
        consumer.commit(asynchronous=False)
        for line in visitor.stdout:
            output.append(line)
            if line == "kill a node\n":
                cluster.kill(2)
                is_killed = True
        consumer.close()
        assert visitor.wait() == 0, "".join(output)
        assert is_killed


def write_long_and_strange_texts(cluster: millstream.Cluster) -> None:
    """In a topic and a group with the longest names."""
    topic = "t" * 249
    cluster.create_topic(topic, partitions=2)
    client = {"bootstrap.servers": cluster.bootstrap}
    producer = Producer(client)
    nested = '{"a": [' * 60 + "]}" * 60
    for text in ("<b>bold</b>", "a\0b", "\u202eexe.txt", "w" * 5_000, nested, '{"fields": [1, 2, 3]}', ""):
        producer.produce(topic, text, key=text, headers=[(text[:300], text)] * 20)
    producer.produce(topic, None, key="deleted")
    assert producer.flush(60) == 0
    consumer = Consumer({**client, "group.id": f"<b>{'g' * 242}</b>"})
    consumer.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
    consumer.close()


@contextmanager
def load(bootstrap: str) -> Iterator[None]:
    """Orders, payments and customers are written all the time, and the group billing reads the orders."""
    ends = threading.Event()

    def write() -> None:
        producer = Producer({"bootstrap.servers": bootstrap})
        number = 0
        while not ends.wait(0.05):
            number += 1
            order = {"id": number, "customer": {"id": number % 9}, "total": number / 7}
            producer.produce("orders", json.dumps(order), key=str(number % 9), headers={"source": b"shop"})
            producer.produce("payments", b"\xff" + os.urandom(9))
            producer.produce("customers", "Ana" if number % 3 else None, key=str(number % 7))
            producer.poll(0)
        producer.flush(60)

    def read() -> None:
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "billing", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        while not ends.is_set():
            consumer.consume(100, 0.5)
        consumer.close()

    threads = [threading.Thread(target=write), threading.Thread(target=read)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ends.set()
        for thread in threads:
            thread.join()


@pytest.fixture(scope="module")
def busy_console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The console of a cluster with everything that the tasks need, and with load."""
    [connect_port] = free_ports(1)
    settings = {
        "admin.port": 0,
        "schema.registry.enable": "true",
        "connect.url": f"http://127.0.0.1:{connect_port}",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": f"User:{ADMIN[0]};User:ANONYMOUS",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    }
    with millstream.Cluster(nodes=3, settings=settings) as cluster:
        for topic, configs in (("orders", {}), ("payments", {}), ("customers", {"cleanup.policy": "compact"})):
            cluster.create_topic(topic, partitions=3, configs=configs)
        command = [sys.executable, "-m", "millstream", "users", "set", ADMIN[0], "-b", cluster.bootstrap]
        subprocess.run(command, input=ADMIN[1], text=True, check=True)
        directory = tmp_path_factory.mktemp("connect")
        with load(cluster.bootstrap), connect_worker(cluster.bootstrap, directory, connect_port):
            client = {"bootstrap.servers": cluster.bootstrap, "group.id": "report", "auto.offset.reset": "earliest"}
            report = Consumer(client)
            report.subscribe(["orders"])
            assert report.consume(1, 60)
            report.commit(asynchronous=False)
            report.close()
            yield console_url(cluster.directory / "node-1" / "node.log")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("screen", [DESK, PHONE], ids=["desk", "phone"])
def test_all_daily_tasks_can_be_done(busy_console: str, screen: dict[str, int]) -> None:
    do_tasks(busy_console, login=ADMIN, connect=True, **screen)
