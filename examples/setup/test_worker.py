"""Runs the worker against a node that has millstream.yaml. pytest.ini names the file."""

import os
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Consumer


def test_job_that_always_fails_becomes_a_dead_letter(millstream, kafka_group):
    millstream.produce("photos", ["beach.jpg", "notes.txt"])
    letters = Consumer(
        {"bootstrap.servers": millstream.bootstrap, "group.id": kafka_group, "auto.offset.reset": "earliest"}
    )
    letters.subscribe(["dlq.photos"])

    environment = {**os.environ, "KAFKA_BOOTSTRAP_SERVERS": millstream.bootstrap}
    with subprocess.Popen([sys.executable, Path(__file__).with_name("worker.py")], env=environment) as worker:
        letter = letters.poll(60)
        worker.terminate()
    letters.close()

    assert letter.value() == b"notes.txt"
    assert dict(letter.headers())["__dlq.errors.delivery.count"] == b"3"
