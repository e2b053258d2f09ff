"""The fixtures find the tracebacks that nodes log."""

from __future__ import annotations

from support.processes.node_logs import NodeLogs, node_logs

import millstream

TRACEBACK = """ERROR background task failed
Traceback (most recent call last):
  File "node.py", line 1, in run
KeyError: 7"""


def log(path, text):
    with path.open("a") as file:
        print(text, file=file)


def test_traceback_of_a_broker_is_reported_once(start_broker):
    broker = start_broker()
    log(broker.log_path, "ERROR the disk is full")
    assert not node_logs.take_unexpected()

    log(broker.log_path, f"{TRACEBACK}\nINFO the next line")

    assert node_logs.take_unexpected() == [f"{broker.log_path}:\n{TRACEBACK}"]
    assert not node_logs.take_unexpected()


def test_traceback_is_reported_after_a_cluster_has_deleted_its_logs():
    with millstream.Cluster() as cluster:
        log(cluster.directory / "node-1" / "node.log", TRACEBACK)

    assert len(node_logs.take_unexpected()) == 1


def test_traceback_is_expected_only_by_its_text_and_in_one_test(tmp_path):
    logs = NodeLogs()
    logs.watch(tmp_path, "log")
    logs.expect("KeyError")
    log(tmp_path / "log", f"{TRACEBACK}\n{TRACEBACK.replace('Key', 'Index')}")
    [other] = logs.take_unexpected()
    assert "IndexError" in other

    log(tmp_path / "log", TRACEBACK)

    assert logs.take_unexpected()
