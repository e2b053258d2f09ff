"""A whole node on a thread of the test, with real files and sockets.

It serves code that uses blocking clients or copies files, which no simulation reaches. Unlike a process, it gets the
mistakes of `scripts/soak mutants`. It shares the interpreter with other tests, so no fixture may keep it beyond a file.
"""

import asyncio
import logging
import threading
import time
from contextlib import ExitStack
from functools import partial

import uvloop

from millstream.broker.client.comparing import Log
from millstream.broker.client.errors import check
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import create_topic
from millstream.broker.client.transactional_producer import TransactionalProducer, encode_records
from millstream.broker.config import BrokerConfig
from millstream.broker.node.node import Node
from millstream.broker.wire.requests import produce_request
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.records import Record, build_batch
from support.mirrors import connected
from support.processes.node_logs import node_logs
from support.processes.ports import free_ports
from support.waiting import DEADLINE_S, wait_until

NOW_MS = time.time_ns() // 1_000_000
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    # A test that computes holds up its nodes. That must not look like their failure.
    "broker.session.timeout.ms": "60000",
}


class ThreadNode:
    """Records are given as letters. A letter is the value, and its lower case is the key."""

    def __init__(self, directory, settings=None):
        self.directory, self.data = directory, directory / "data"
        self.bootstrap = f"127.0.0.1:{free_ports(1)[0]}"
        self.settings = {"log.dirs": str(self.data), "listeners": f"PLAINTEXT://{self.bootstrap}", **SETTINGS}
        self.settings |= settings or {}
        self._running = ExitStack()

    def __enter__(self):
        return self.start()

    def __exit__(self, *failure):
        self.stop()

    def start(self):
        with ExitStack() as running:
            self._watch_log(running)
            self._start_loop(running)
            node = Node(BrokerConfig.from_properties(self.settings))
            self._run(node.start())
            running.callback(lambda: self._run(node.stop()))
            self._node, self.services = node, node._services
            self.client = running.enter_context(connected(self.bootstrap))
            self._running = running.pop_all()
        return self

    def set_up(self):
        """Apply `setup.file`, as the process of a node does after its start."""
        self._run(self._node.set_up())

    def apply_retention(self):
        self._run(self._node._housekeeping.apply_retention())

    def stop(self):
        self._running.close()

    def _watch_log(self, running):
        self.directory.mkdir(exist_ok=True)
        handler = logging.FileHandler(self.directory / "node.log")
        logging.root.addHandler(handler)
        running.callback(handler.close)
        running.callback(logging.root.removeHandler, handler)
        node_logs.watch(self.directory, "node.log")

    def _start_loop(self, running):
        self._loop, ended = uvloop.new_event_loop(), asyncio.Event()

        def serve():
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(ended.wait())

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        running.callback(thread.join, DEADLINE_S)
        running.callback(self._loop.call_soon_threadsafe, ended.set)

    def _run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(DEADLINE_S)

    # --- as a client ---

    def create(self, topic, letters="", **options):
        create_topic(self.client, topic, **options)
        self.write(topic, letters)

    def write(self, topic, letters, partition=0, timestamp=NOW_MS):
        """Write each record in a batch of its own."""

        def send(batch):
            request = produce_request({(topic, partition): batch}, acks=ACKS_ALL, timeout_ms=self.client.timeout_ms)
            response = self.client.leader(topic, partition).send(request, ProduceResponse, max_version=11)
            check(response.responses[0].partition_responses[0].error_code, None, about=topic)

        for letter in letters:
            self.client.retry(partial(send, build_batch(_records(letter, timestamp))))

    def begin(self, topic, letters, producer=None):
        """Returns the producer of an open transaction. Its transactional id is the name of the topic."""
        producer = producer or TransactionalProducer(self.client, topic)
        assert not producer.write({(topic, 0): partial(encode_records, _records(letters, NOW_MS))}).refused
        return producer

    def commit(self, topic, producer):
        producer.commit()
        self.wait_for_marker(topic)

    def abort(self, topic):
        TransactionalProducer(self.client, topic)
        self.wait_for_marker(topic)

    def wait_for_marker(self, topic):
        wait_until(lambda: Log(self.client, (topic, 0)).end() == self.end_offset(topic))

    def start_offset(self, topic):
        return Log(self.client, (topic, 0)).start()

    def end_offset(self, topic):
        return end_offsets(self.client, [(topic, 0)])[topic, 0]

    def delete_before(self, topic, offset):
        assert delete_records(self.client, {(topic, 0): offset}) == ({(topic, 0): offset}, [])

    def read(self, topic, partition=0):
        """The committed records."""
        log = Log(self.client, (topic, partition))
        return "".join(record.value.decode() for record in log.records(log.start(), log.end()))


def controller_and_brokers(directory):
    """A separate controller and the brokers 2 and 3, which are not started yet."""
    nodes = [ThreadNode(directory / each, {"node.id": each, "process.roles": "broker"}) for each in "123"]
    address = nodes[0].bootstrap
    for node in nodes:
        node.settings |= {"controller.quorum.voters": f"1@{address}", "controller.listener.names": "CONTROLLER"}
    nodes[0].settings |= {"process.roles": "controller", "listeners": f"CONTROLLER://{address}"}
    return nodes


def _records(letters, timestamp):
    return [Record(index, timestamp, each.lower().encode(), each.encode()) for index, each in enumerate(letters)]
