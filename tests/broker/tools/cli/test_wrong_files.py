"""A wrong file gets a short message, from every command that reads one."""

from __future__ import annotations

import json
import random

import pytest

from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.groups.offset_files import read_group_offsets

LONG = "x" * 200_000
HUGE_NUMBER = "9" * 5000


def plan(**fields):
    one = {"topic": "orders", "partition": 0, "offset": 0, "replicas": [1], **fields}
    return json.dumps({"version": 1, "partitions": [one], "topics": [one]})


CONTENTS = {
    "long line": LONG,
    "long value": f"retention.ms={LONG}",
    "long name in CSV": f"{LONG[:40_000]},0,0",
    "long number in CSV": f"orders,0,{HUGE_NUMBER}",
    "open quotation": '"orders,0,0\n' + "orders,0,0\n" * 20_000,
    "long name in JSON": plan(topic=LONG),
    "long wrong object": plan(topic=[LONG]),
    "long number in JSON": plan(topic=None).replace("null", HUGE_NUMBER),
    "half a character": plan(topic="\ud800"),
    "deep JSON": "[" * 100_000,
    "zeros": "\0" * 100,
    "random bytes": random.Random(1).randbytes(100_000),
}
COMMANDS = [
    "groups reset-offsets billing --from-file",
    "configs --alter --topic orders --add-config-file",
    "configs --alter --user alice --add-config-file",
    "records delete --yes --file",
    "partitions apply",
    "partitions --generate --broker-list 1 --topics-to-move-json-file",
    "partitions elect-leaders --path-to-json-file",
    "produce orders --format json --file",
    "log dump",
]


@pytest.fixture(scope="module")
def orders(broker):
    assert run(["topics", "create", "orders", "-b", broker.bootstrap]) == 0


@pytest.mark.parametrize("command", COMMANDS)
def test_wrong_file_is_refused_in_a_short_message(command, broker, orders, tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", broker.bootstrap)
    path = tmp_path / "00000000000000000000.log"
    for kind, content in CONTENTS.items():
        path.write_bytes(content if isinstance(content, bytes) else content.encode())

        status = run([*command.split(), str(path)])

        printed = "".join(capfd.readouterr())
        assert status in (1, 2) and 0 < len(printed) < 3000 and "connection" not in printed, (kind, printed[:500])


@pytest.mark.parametrize(
    "content",
    [
        "sep=;\ntopic;partition;offset\norders;0.0;7.0\n",
        "Topic;Partition;Offset\r\norders;0;7\r\n;;\r\n",
        "topic,partition,offset\norders ,0,7,,\n",
        "\t\t\rorders\t0\t7\r",
    ],
)
def test_offsets_are_read_as_spreadsheets_save_them(content, tmp_path):
    (tmp_path / "offsets.csv").write_bytes(content.encode())

    assert read_group_offsets(str(tmp_path / "offsets.csv")) == {None: {("orders", 0): 7}}
