"""The sizes of topics, partitions and replicas in the commands."""

import json

import pytest
from support.thread_node import ThreadNode
from support.waiting import wait_until

import millstream
from millstream.broker.client.producer import Producer
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected

# The order in which kafka-log-dirs of Kafka 4.4 prints the partitions of `node`.
KAFKAS_ORDER = [
    *(f"orders-{index}" for index in range(7, 14)),
    *(f"user.events-{index}" for index in range(3)),
    *(f"orders-{index}" for index in range(7)),
]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node")) as running:
        running.create("orders", "ABC", partitions=14)
        running.write("orders", "D", partition=1)
        running.create("user.events", partitions=3)
        wait_until(lambda: running.services.partitions.find("user.events", 2))
        yield running


@pytest.fixture
def command(node, capfd):
    def call(words, *, code=0, bootstrap=node.bootstrap):
        assert run([*words.split(), "--bootstrap-server", bootstrap]) == code
        return capfd.readouterr()

    return call


def on_disk(node, partitions):
    return sum(path.stat().st_size for path in node.data.glob(f"{partitions}/*.log"))


def test_topics_have_the_size_of_their_segments_only_on_request(node, command):
    listed = json.loads(command("topics list --sizes --json").out)
    [described] = json.loads(command("topics describe orders --sizes --json").out)

    assert [each["size_bytes"] for each in listed] == [on_disk(node, "orders-*"), 0]
    assert described["size_bytes"] == on_disk(node, "orders-*") > 0
    assert [each["size_bytes"] for each in described["partitions"]] == [on_disk(node, f"orders-{n}") for n in range(14)]
    assert command("topics list --sizes").out.splitlines()[1].endswith(f" {described['size_bytes']} B")
    assert f"size {described['size_bytes']} B" in command("topics describe orders --sizes").out
    assert "size" not in command("topics list --json").out + command("topics describe --json").out
    assert "--sizes" in command("kafka-topics --describe --sizes", code=1).err


@pytest.mark.parametrize(
    ("options", "prefix"), [("", ""), ("--topic-list user.events,missing --broker-list 1", "user.events")]
)
def test_log_dirs_prints_what_kafkas_tool_prints(node, command, options, prefix):
    partitions = ",".join(
        f'{{"partition":"{name}","size":{on_disk(node, name)},"offsetLag":0,"isFuture":false}}'
        for name in KAFKAS_ORDER
        if name.startswith(prefix)
    )
    directory = f'{{"partitions":[{partitions}],"error":null,"logDir":"{node.data}"}}'

    assert command(f"kafka-log-dirs --describe {options}").out.splitlines() == [
        "Querying brokers for log directories information",
        "Received log directory information from brokers 1",
        f'{{"brokers":[{{"broker":1,"logDirs":[{directory}]}}],"version":1}}',
    ]


@pytest.mark.parametrize("words", ["kafka-log-dirs --describe --broker-list 1,7", "partitions sizes --nodes 7"])
def test_node_that_does_not_exist_is_refused(command, words):
    printed = command(words, code=1)

    assert (printed.out, "there is no node 7" in printed.err) == ("", True)


@pytest.mark.exhaustive
def test_sizes_on_a_dead_node_are_unknown_and_replicas_count_once(command):
    with millstream.Cluster(nodes=3) as cluster:

        def ask(words):
            return command(words, bootstrap=cluster.bootstrap)

        ask("topics create copied --replica-assignment 1:2")
        ask("topics create spread --replica-assignment 1,3")
        with connected(cluster.bootstrap) as client:
            producer = Producer(client, "copied")
            producer.add(None, b"x" * 500, [], partition=0)
            producer.flush()
        cluster.kill(3)

        copied, spread = json.loads(ask("topics list --sizes --json").out)
        assert (500 < copied["size_bytes"] < 600, spread["size_bytes"]) == (True, None)
        assert ask("topics list --sizes").out.splitlines()[2].endswith(" unknown")
        [described] = json.loads(ask("topics describe spread --sizes --json").out)
        assert [described["size_bytes"], *(each["size_bytes"] for each in described["partitions"])] == [None, 0, None]
        printed = ask("partitions sizes --json")
        assert [each["size_bytes"] for each in json.loads(printed.out)] == [*[copied["size_bytes"]] * 2, 0, None]
        assert "The sizes on node 3 are unknown" in printed.err
