"""`millstream consume` and `produce` when they are interrupted, or nobody reads their output."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from style.source_files import ROOT
from support.processes.broker_process import BrokerProcess
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.tools.cli.app import run

WAIT_S = 60
IMPORT = """
from millstream.broker.tools.cli.records import line_import
from support.other_software import run_command
line_import.GRACE_S = {grace_s}
run_command()
"""


def consumer(broker: BrokerProcess, topic: str, *arguments: str) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "millstream", "consume", topic, "-b", broker.bootstrap, *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


@pytest.fixture
def numbers(broker: BrokerProcess, tmp_path: Path) -> str:
    """A topic with 50,000 records, which is more than the buffer of a pipe."""
    path = tmp_path / "numbers"
    path.write_text("".join(f"{number:>30}\n" for number in range(50_000)))
    topic = f"numbers-{tmp_path.name}"
    assert run(["topics", "create", topic, "-b", broker.bootstrap]) == 0
    assert run(["produce", topic, "-f", str(path), "-b", broker.bootstrap]) == 0
    return topic


@pytest.mark.exhaustive
def test_consume_commits_and_succeeds_when_follow_is_interrupted(
    broker: BrokerProcess, numbers: str, tmp_path: Path
) -> None:
    """Regression: the response to the interrupted fetch was taken for the response to the commit, which then failed."""
    with consumer(broker, numbers, "--follow", "--from", "-1", "-g", "followers") as process:
        assert process.stdout is not None
        assert process.stdout.readline().strip() == b"49999"
        # When the next record is printed, the previous one counts as read.
        (tmp_path / "more").write_text("more\n")
        assert run(["produce", numbers, "-f", str(tmp_path / "more"), "-b", broker.bootstrap]) == 0
        assert process.stdout.readline() == b"more\n"
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=WAIT_S)
    assert process.returncode == 0, errors
    client = Client(Bootstrap(parse_addresses(broker.bootstrap), WAIT_S))
    assert committed_offsets(client, "followers")[numbers, 0] in (50_000, 50_001)
    client.close()


@pytest.mark.exhaustive
def test_consume_succeeds_when_the_reader_closes_the_pipe(broker: BrokerProcess, numbers: str) -> None:
    with consumer(broker, numbers) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.readline().strip() == b"0"
        process.stdout.close()
        errors = process.stderr.read()
        process.wait(WAIT_S)
    assert (process.returncode, errors) == (0, b"")


@pytest.mark.exhaustive
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_interrupted_import_says_how_to_continue(broker: BrokerProcess, number: signal.Signals) -> None:
    topic = f"interrupted-{number.name}"
    assert run(["topics", "create", topic, "-b", broker.bootstrap]) == 0
    command = [sys.executable, "-m", "millstream", "produce", topic, "-b", broker.bootstrap]
    # Processes inherit signals that are ignored here, for example because the tests were started with nohup.
    former = signal.signal(number, signal.SIG_DFL)
    with (
        consumer(broker, topic, "--follow") as reader,
        subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as producer,
    ):
        signal.signal(number, former)
        assert producer.stdin is not None
        assert reader.stdout is not None
        for line in (b"one\n", b"two\n"):
            producer.stdin.write(line)
            producer.stdin.flush()
            assert reader.stdout.readline() == line
        producer.send_signal(number)
        errors = producer.communicate(timeout=WAIT_S)[1].decode()
        reader.kill()
    assert producer.returncode == 130
    # The acknowledgement of the second line may still be on its way.
    assert re.search(r"up to line [12] .* --skip-lines [12]", errors)


@pytest.mark.exhaustive
@pytest.mark.parametrize("answers", [True, False])
def test_interrupted_import_waits_briefly_for_the_requests_in_flight(answers: bool, tmp_path: Path) -> None:
    """With their responses, it knows exactly where to continue."""
    path, keys = tmp_path / "lines", [b"%d" % number for number in range(50_000)]
    path.write_bytes(b"".join(key + b":" + b"x" * 200 + b"\n" for key in keys))
    with millstream.Cluster() as cluster:
        cluster.create_topic("orders", partitions=3)
        fault = cluster.delay("Produce", seconds=600, skip=1) if answers else cluster.silence("Produce", skip=1)
        arguments = ["produce", "orders", "-b", cluster.bootstrap, "-f", str(path), "-K", ":", "--timeout", "600"]
        command = [sys.executable, "-c", IMPORT.format(grace_s=600 if answers else 1), *arguments]
        with subprocess.Popen(command, cwd=ROOT / "tests", stderr=subprocess.PIPE) as producer:
            wait_until(lambda: fault.applied)
            producer.terminate()
            if answers:
                fault.remove()
            errors = producer.communicate(timeout=WAIT_S)[1].decode()
        cluster.clear_faults()

        assert producer.returncode == 130
        assert ("may be written as well" in errors) != answers
        assert run([*arguments, *re.search(r"--skip-lines \d+", errors)[0].split()]) == 0
        assert sorted(each.key for each in cluster.records("orders")) == sorted(keys)


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_refused", [False, True])
def test_import_without_any_response_names_the_lines_that_may_be_written(is_refused: bool) -> None:
    with millstream.Cluster() as cluster:
        cluster.create_topic("orders")
        if is_refused:
            cluster.fail("Produce", error="TOPIC_AUTHORIZATION_FAILED")
        else:
            cluster.disconnect("Produce", served=True, times=1000)
        arguments = ["produce", "orders", "-b", cluster.bootstrap, "--timeout", "3"]
        command = [sys.executable, "-c", IMPORT.format(grace_s=1), *arguments]

        producer = subprocess.run(command, cwd=ROOT / "tests", input=b"a\nb\nc\n", capture_output=True, check=False)

        assert producer.returncode != 0
        assert len(cluster.records("orders")) == (0 if is_refused else 3)
        assert (b"lines up to 3 may be written" in producer.stderr) != is_refused
