"""What `millstream cluster start` shows of the partitions."""

import os

from millstream.broker.tools.cli.cluster.screen import ROWS_MAX, LiveScreen, PlainScreen
from millstream.broker.tools.cli.cluster.state import ClusterState, PartitionState


def partitions(topic, count, *, leader=1):
    return [PartitionState(topic, index, leader, 0, (1,), 1, None) for index in range(count)]


def test_internal_topics_and_too_many_partitions_take_one_line_each(capfd):
    internal = partitions("__consumer_offsets", 50) + partitions("__transaction_state", 2, leader=-1)
    of_users = partitions("wide", 100) + partitions("without", 1, leader=-1)

    PlainScreen().show(ClusterState({1: "running"}, 1, of_users, internal=internal))

    _, _, *rows, hidden, summary = capfd.readouterr().err.splitlines()
    assert len(rows) == ROWS_MAX
    assert rows[0].startswith("without-0: leader none")
    assert hidden == "and 71 more partitions, 71 of them with all replicas in sync"
    assert summary == "internal topics: 52 partitions, 50 of them with all replicas in sync, 2 without a leader"


def test_partition_without_a_leader_is_shown_before_those_with_a_small_isr(capfd):
    small_isr = [PartitionState("wide", index, 1, 0, (1,), 2, None) for index in range(ROWS_MAX)]

    PlainScreen().show(ClusterState({1: "running"}, 1, small_isr + partitions("without", 1, leader=-1)))

    assert "without-0: leader none" in capfd.readouterr().err


def test_live_table_shows_long_names_whole_and_leaves_room_for_the_prompt(capsys, monkeypatch):
    topic = "shop-application-KSTREAM-AGGREGATE-STATE-STORE-0000000003-repartition"
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb"), open(terminal) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        screen = LiveScreen("quit")
        screen.show(ClusterState({1: "running"}, 1, partitions(topic, 50)))
        screen.close()

    lines = capsys.readouterr().out.splitlines()
    assert f"{topic}-1" in "".join(line.partition(" ")[0] for line in lines)
    assert len(lines) <= 24
