"""The batches of an import depend on its bytes, and not on where its large lines are."""

from random import Random
from uuid import uuid4

import pytest
from support.thread_node import ThreadNode

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.tools.cli.app import run

LIMIT = 20_000
SMALL = [b"order %d" % number for number in range(3000)]
# It nearly fills a batch, and cannot be compressed.
LARGE = bytes(Random(1).choices(range(14, 256), k=LIMIT - 120))


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"message.max.bytes": str(LIMIT), "flush": "os"}) as running:
        yield running


def batch_count(node, lines, *options):
    topic, file = uuid4().hex, node.directory / "lines"
    file.write_bytes(b"\n".join([*lines, b""]))
    assert run(["produce", topic, "--file", str(file), "--as-written", "-b", node.bootstrap, *options]) == 0
    batches = list(consume(node.client, Progress({(topic, 0): 0}, {(topic, 0): node.end_offset(topic)})))
    assert [record.value for _, records in batches for record in records] == lines
    return len(batches)


@pytest.mark.parametrize("places", [[0], [1500], range(0, 3000, 300)], ids=["first", "middle", "recurring"])
def test_large_line_costs_a_few_batches(node, places):
    lines = [LARGE if number in places else line for number, line in enumerate(SMALL)]

    assert batch_count(node, lines) <= 4 * batch_count(node, SMALL) + 2 * len(places)


def test_batches_grow_again_when_later_lines_compress_well(node):
    lines = [line.ljust(1000) for line in SMALL]

    assert batch_count(node, [LARGE, *lines], "-z", "gzip") <= 2 * batch_count(node, lines, "-z", "gzip") + 10
