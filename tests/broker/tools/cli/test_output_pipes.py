"""Commands write every byte into a pipe, and `consume --group` commits only the records that have left it."""

import fcntl
import os
import signal
import socket
import subprocess
import sys
import termios
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from support.thread_node import ThreadNode
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.groups import describe_group
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.tools.cli.records.output_pipe import WIDE_PIPE_BYTES, OutputPipe

LINES = [b"%07d %b\n" % (number, b"x" * 91) for number in range(3000)]
PARTITION = ("orders", 0)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"group.initial.rebalance.delay.ms": "0"}) as running:
        yield running


@pytest.fixture
def start(node, topic):
    """Writes `count` of the LINES, and starts a command line, in which T is the topic. Returns it, and its output."""
    with ExitStack() as stack:

        def call(line, count=0, *, blocks=True, unbuffered="1"):
            producer = Producer(node.client, topic)
            for each in LINES[:count]:
                producer.add(None, each[:-1], [])
            producer.flush()
            reader, writer = os.pipe()
            os.set_blocking(writer, blocks)
            words = [topic if word == "T" else word for word in line.split()]
            process = subprocess.Popen(
                [sys.executable, "-m", "millstream", *words, "-b", node.bootstrap],
                stdout=writer,
                env=os.environ | {"PYTHONUNBUFFERED": unbuffered},
            )
            os.close(writer)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process, stack.enter_context(open(reader, "rb", buffering=0))

        yield call


def wait_for_bytes(pipe, count):
    wait_until(lambda: int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder) >= count)


def wait_until_full(pipe):
    wait_for_bytes(pipe, 30_000)


def committed(node, topic):
    return committed_offsets(node.client, topic).get((topic, 0))


# --- every byte ---


@pytest.mark.slow
def test_export_is_complete_when_a_signal_cuts_a_write_short(start):
    process, output = start(f"consume T --follow --max-messages {len(LINES)}", len(LINES))
    wait_until_full(output)

    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    process.send_signal(signal.SIGCONT)

    assert (output.read(), process.wait(DEADLINE_S)) == (b"".join(LINES), 0)


@pytest.mark.slow
@pytest.mark.parametrize("unbuffered", ["1", ""])
def test_text_is_complete_when_the_pipe_is_non_blocking(start, unbuffered):
    process, output = start("configs describe broker 1 --all --json", blocks=False, unbuffered=unbuffered)
    size = fcntl.fcntl(output, fcntl.F_SETPIPE_SZ, 4096)
    wait_for_bytes(output, size)

    text = output.read()

    assert (len(text) > size, text[-2:], process.wait(DEADLINE_S)) == (True, b"]\n", 0)


@pytest.mark.slow
@pytest.mark.parametrize(("options", "is_widened"), [("", True), ("--follow --max-messages 1", False)])
def test_pipe_is_widened_only_for_an_export_that_ends(start, options, is_widened):
    process, output = start(f"consume T {options}", 1)

    assert (output.read(), process.wait(DEADLINE_S)) == (LINES[0], 0)
    assert (fcntl.fcntl(output, fcntl.F_GETPIPE_SZ) == WIDE_PIPE_BYTES) is is_widened


# --- commits ---


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "consume T --group T",
        "consume T --group T --max-messages 100",
        "kafka-console-consumer --topic T --group T --from-beginning --max-messages 100",
    ],
)
def test_records_in_the_pipe_are_not_committed_when_the_reader_fails(node, start, topic, line):
    process, output = start(line, 100)
    wait_for_bytes(output, 100 * len(LINES[0]))
    output.read(10 * len(LINES[0]))
    wait_until(lambda: committed(node, topic))

    output.close()
    process.wait(DEADLINE_S)

    assert committed(node, topic) <= 10


@pytest.mark.slow
def test_signal_commits_the_records_that_the_reader_then_takes(node, start, topic):
    process, output = start("consume T --group T --follow", len(LINES))
    wait_until_full(output)

    process.terminate()
    printed = output.read()

    assert (printed, process.wait(DEADLINE_S)) == (b"".join(LINES[: committed(node, topic)]), 0)


@pytest.mark.slow
def test_member_with_a_full_pipe_commits_and_finishes_its_records_in_a_rebalance(node, start, topic):
    first, output = start("consume T --group T", len(LINES))
    wait_until_full(output)
    head = b"".join([output.readline() for _ in range(700)])
    wait_until(lambda: committed(node, topic))  # while the command waits in a write

    second, rest = start("consume T --group T")
    wait_until(lambda: describe_group(node.client, topic).state == "PreparingRebalance")
    with ThreadPoolExecutor() as pool:
        printed = b"".join([head, *pool.map(lambda each: each.read(), (output, rest))])

    assert sorted(printed.splitlines(keepends=True)) == LINES
    assert (first.wait(DEADLINE_S), second.wait(DEADLINE_S), committed(node, topic)) == (0, 0, len(LINES))


# --- the count of a pipe or socket ---


@pytest.fixture(params=["pipe", "socket"])
def ends(request):
    reader, writer = os.pipe() if request.param == "pipe" else (each.detach() for each in socket.socketpair())
    with open(reader, "rb", buffering=0) as output, open(writer, "wb", buffering=0) as written:
        yield output, written


def print_two_blocks(written, **options):
    pipe = OutputPipe(written.fileno(), **options)
    for offset in (5, 6):
        with pipe.writing(PARTITION, offset, 4):
            written.write(b"one\n")
    return pipe


def test_wait_ends_without_a_commit_when_the_reader_takes_nothing(ends):
    output, written = ends
    pipe = print_two_blocks(written, counts_after_close=False)

    pipe.wait(0)
    assert pipe.first_unreceived() == {PARTITION: 5}
    output.read(8)
    pipe.wait()
    assert pipe.first_unreceived() == {}


def test_close_does_not_count_as_reading(ends):
    output, written = ends
    pipe = print_two_blocks(written, counts_after_close=True)

    output.read(3)
    output.close()
    pipe.wait()

    assert pipe.first_unreceived() == {PARTITION: 5}
