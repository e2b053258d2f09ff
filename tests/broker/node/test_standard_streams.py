"""A node serves and stops, whatever became of its standard streams."""

import os
import socket
import subprocess
import sys
from contextlib import suppress

import pytest

from millstream.broker.platform.standard_streams import QUEUED_BYTES_MAX, QueuedWriter


@pytest.fixture
def full_pipe():
    """Both ends of a pipe that is filled with empty lines."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    with suppress(BlockingIOError):
        while True:
            os.write(writing, b"\n" * 512)
    os.set_blocking(writing, True)
    with open(reading, "rb") as reader:
        yield reader, writing
    os.close(writing)


def test_lines_beyond_the_queue_are_counted_when_nothing_reads(full_pipe):
    reader, writing = full_pipe
    writer, fitting = QueuedWriter(writing), QUEUED_BYTES_MAX // 1024
    lines = [b"%1023d\n" % number for number in range(fitting + 7)]

    for line in lines:
        writer.write(line)

    read = filter(bytes.strip, reader)
    assert [next(read) for _ in range(fitting)] == lines[:fitting]
    assert b" 7 lines are missing" in next(read)
    writer.write(b"next\n")
    assert next(read) == b"next\n"


@pytest.mark.exhaustive
@pytest.mark.parametrize("redirections", ["<&- >&- 2>&-", "<&-", ""], ids=["closed", "no input", "not read"])
def test_node_starts_and_stops_in_order(tmp_path, full_pipe, redirections):
    serve = [sys.executable, "-m", "millstream", "serve", "--data", str(tmp_path / "data"), "--port", "0"]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(60)
        node = subprocess.Popen(
            ["sh", "-c", f'exec "$@" {redirections}', "sh", *serve],
            stdout=full_pipe[1],
            stderr=full_pipe[1],
            env={**os.environ, "NOTIFY_SOCKET": manager.getsockname()},
        )
        try:
            while b"READY=1" not in manager.recv(4096):
                pass
            node.terminate()
            assert node.wait(60) == 0
        finally:
            node.kill()
            node.wait()
