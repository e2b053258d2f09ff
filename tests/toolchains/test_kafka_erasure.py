"""`records erase` on Apache Kafka, which compacts only because of a lower lag and further records."""

import subprocess
import sys

import pytest
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.waiting import wait_until

pytestmark = pytest.mark.toolchain


def test_terminated_erasure_restores_the_lag_and_the_next_one_erases(kafka):
    create_topic(kafka.bootstrap, "customers", configs={"cleanup.policy": "compact"})
    deliver(producer(kafka.bootstrap), "customers", [{"key": key, "value": key} for key in ("ada", "bob")])

    def command(*words):
        return [sys.executable, "-m", "millstream", *words, "-b", kafka.bootstrap]

    def has_own_lag():
        return b"max.compaction.lag.ms" in subprocess.check_output(command("configs", "describe", "topic", "customers"))

    erase = command("records", "erase", "customers", "--key", "ada", "--yes")
    with subprocess.Popen(erase) as erasing:
        wait_until(has_own_lag)
        erasing.terminate()
    wait_until(lambda: not has_own_lag())

    subprocess.run(erase, check=True)

    assert {record.value() for record in read_partition(kafka.bootstrap, "customers")} == {None, b"bob"}
    wait_until(lambda: not has_own_lag())
