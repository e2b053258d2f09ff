"""An outgoing mirror needs few round trips, because each one can take a tenth of a second."""

import math
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import groupby

import pytest
from support.mirrors import connected
from support.mirrors.proxy import proxy_listeners
from support.processes.ports import free_ports
from support.processes.proxy import Proxy
from support.thread_node import NOW_MS, ThreadNode, controller_and_brokers
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.topics import create_topic
from millstream.broker.client.transactional_producer import TransactionalProducer, encode_records
from millstream.broker.extensions.mirrors.outgoing import rounds
from millstream.broker.extensions.mirrors.outgoing.records import (
    BATCH_BYTES_MAX,
    JOINED_BYTES_MAX,
    UNCHANGED,
    OutgoingBatch,
    combined,
)
from millstream.broker.tools.cli.app import run
from millstream.protocol import ApiKey
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.records import Compression, Record

TOPIC = "readings"
RECORD_BYTES = JOINED_BYTES_MAX * 2 // 5


class Link(Proxy):
    """Notes the API of each request. With `together`, a Produce request waits for the other parties."""

    def __init__(self):
        super().__init__()
        self.requests, self.together = [], None

    def lead_to(self, node):
        """Call it before the node starts."""
        inner, outer = free_ports(2)
        node.settings |= proxy_listeners(int(node.bootstrap.rpartition(":")[2]), inner, outer)
        node.settings["listener.security.protocol.map"] += ",CONTROLLER:PLAINTEXT"
        self.bootstrap = f"127.0.0.1:{self.listen(inner, port=outer)}"

    def on_request(self, connection, request):
        self.requests.append(api := int.from_bytes(request[:2]))
        if api == ApiKey.PRODUCE and self.together is not None:
            self.together.wait(DEADLINE_S)
        connection.forward(request)


@pytest.fixture
def link():
    with closing(Link()) as link:
        yield link


def test_batches_for_several_leaders_are_in_flight_together(tmp_path, link):
    controller, *brokers = controller_and_brokers(tmp_path)
    for broker in brokers:
        link.lead_to(broker)
    with ExitStack() as running, ThreadPoolExecutor() as threads:
        list(threads.map(running.enter_context, [controller, *brokers]))
        client = running.enter_context(connected(link.bootstrap))
        wait_until(lambda: len(client.brokers()) == 2)
        create_topic(client, TOPIC, partitions=2)
        wait_until(lambda: len(set(client.retry(partial(client.leaders, TOPIC)).values()) - {None}) == 2)
        producer, encode = (
            TransactionalProducer(client, "writer"),
            partial(encode_records, [Record(0, NOW_MS, None, b"A")]),
        )
        link.together = threading.Barrier(2)

        written = producer.write({(TOPIC, 0): encode, (TOPIC, 1): encode})

        assert written.offsets == {(TOPIC, 0): 0, (TOPIC, 1): 0}


def requests_for_backlog(tmp_path, link, *options):
    """Each of eight records gets a round of its own."""
    centre = ThreadNode(tmp_path / "centre")
    link.lead_to(centre)
    with centre, ThreadNode(tmp_path / "site") as site:
        site.create(TOPIC, "ABCDEFGH")
        options = ["--to", link.bootstrap, "-t", TOPIC, "--set=fetch.max.bytes=1", "--set=linger.ms=0", *options]
        assert not run(["mirrors", "create", "north", *options, "-b", site.bootstrap])
        wait_until(lambda: centre.client.with_leader([(TOPIC, 0)]) and centre.read(TOPIC) == "ABCDEFGH")
        return list(link.requests)


def test_site_sends_each_round_of_a_backlog_in_one_request(tmp_path, link):
    requests = requests_for_backlog(tmp_path, link, "--merge")

    assert max(len(list(same)) for api, same in groupby(requests) if api == PrivateApiKey.WRITE_ROUND) >= 8
    assert not {ApiKey.PRODUCE, ApiKey.ADD_PARTITIONS_TO_TXN, ApiKey.END_TXN}.intersection(requests)


@pytest.mark.parametrize(("following_s", "looks_up"), [(math.inf, False), (0.0, True)])
def test_transactions_need_no_lookups_unless_they_pause(tmp_path, link, monkeypatch, following_s, looks_up):
    monkeypatch.setattr(rounds, "FOLLOWING_S", following_s)

    requests = requests_for_backlog(tmp_path, link)

    # The last five transactions. A coordinator that still ends the former one causes further lookups.
    ends = [index for index, api in enumerate(requests) if api == ApiKey.END_TXN]
    firsts = Counter(requests[index + 1] for index in ends[-6:-1])
    assert firsts == {ApiKey.METADATA if looks_up else ApiKey.ADD_PARTITIONS_TO_TXN: 5}


def local_batch(offset, key, leader_epoch=0):
    """It has one record, with two fifths of a usual batch."""
    batch = OutgoingBatch(Compression.GZIP, leader_epoch=leader_epoch)
    batch.add(Record(offset, NOW_MS, key, bytes(RECORD_BYTES)), RECORD_BYTES, Compression.GZIP)
    return batch


@pytest.mark.parametrize(
    ("keys", "epochs", "bytes_max", "offsets"),
    [
        ("ababa", "00000", BATCH_BYTES_MAX, [[0, 1, 2, 3], [4]]),
        ("aaaaa", "00000", BATCH_BYTES_MAX, [[0, 1], [2, 3], [4]]),
        ("abcde", "00111", BATCH_BYTES_MAX, [[0, 1], [2, 3, 4]]),
        ("abcde", "00000", 4 * RECORD_BYTES, [[0, 1, 2], [3, 4]]),
    ],
)
def test_batches_share_a_request_while_their_parts_fit(keys, epochs, bytes_max, offsets):
    batches = [local_batch(offset, key.encode(), int(epochs[offset])) for offset, key in enumerate(keys)]

    found = combined(batches, lambda key: (TOPIC, key[0]), UNCHANGED, bytes_max)

    assert [[record.offset for record in batch.records] for batch in found] == offsets
    assert [(batch.count, batch.next_offset) for batch in found] == [(len(each), each[-1] + 1) for each in offsets]
