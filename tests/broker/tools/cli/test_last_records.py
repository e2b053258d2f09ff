"""`millstream consume --from -N` counts records, although markers and compaction leave gaps between their offsets."""

from __future__ import annotations

import pytest
from confluent_kafka import Producer

import millstream
from millstream.broker.client.topics import create_topic
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.slow

UNCOMMITTED = ["--isolation-level", "read_uncommitted"]


@pytest.fixture(scope="module")
def cluster():
    """In `orders`, 0 to 5 are committed, 6 to 8 aborted, and 9 is in an open transaction. Partition 1 is empty."""
    with millstream.Cluster() as cluster:
        with connected(cluster.bootstrap) as client:
            create_topic(client, "orders", partitions=2)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "shop"})
        producer.init_transactions()
        for number in range(10):
            producer.begin_transaction()
            producer.produce("orders", b"%d" % number, b"key", partition=0)
            producer.flush()
            if number < 9:
                (producer.commit_transaction if number < 6 else producer.abort_transaction)()
        yield cluster
        producer.abort_transaction()


def consumed(cluster, capfd, *arguments):
    capfd.readouterr()
    assert run(["consume", *arguments, "-b", cluster.bootstrap]) == 0
    return "".join(capfd.readouterr().out.split())


@pytest.mark.parametrize(
    ("options", "values"),
    [
        (["--from", "-0"], ""),
        (["--from", "-1", *UNCOMMITTED], "9"),
        (["--from", "-5", *UNCOMMITTED], "56789"),
        (["--from", "-11", *UNCOMMITTED], "0123456789"),
        (["--from", "-" + "9" * 30, *UNCOMMITTED], "0123456789"),
        (["--from", "-1"], "5"),
        (["--from", "-4"], "2345"),
        (["--from", "-2", "--follow", "--max-messages", "2"], "45"),
        (["--from", "-2", "--group", "readers"], "45"),
    ],
    ids=str,
)
def test_markers_and_hidden_records_do_not_count(cluster, capfd, options, values):
    assert consumed(cluster, capfd, "orders", *options) == values


def test_records_that_compaction_removed_do_not_count(cluster, capfd):
    with connected(cluster.bootstrap) as client:
        create_topic(client, "state", partitions=1, configs={"cleanup.policy": "compact"})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": "lz4"})
    for key in "abc" + "d" * 50:
        producer.produce("state", key.encode(), key.encode())
    producer.flush()
    cluster.compact()

    assert consumed(cluster, capfd, "state", "--from", "-3") == "bcd"
