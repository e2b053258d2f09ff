"""Exit codes and error messages of the command line."""

from __future__ import annotations

import ast
import socket
import subprocess
import sys
import threading
from pathlib import Path
from types import ModuleType

import pytest
from style.source_files import ROOT
from support.processes.ports import free_ports

import millstream
from millstream import __main__
from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import suggesting

COMMANDS = [
    ["serve"],
    ["topics", "list"],
    ["topics", "create"],
    ["topics", "describe"],
    ["topics", "alter"],
    ["topics", "delete"],
    ["configs", "list"],
    ["configs", "describe"],
    ["configs", "alter"],
    ["groups", "list"],
    ["groups", "describe"],
    ["groups", "delete"],
    ["groups", "delete-offsets"],
    ["groups", "reset-offsets"],
    ["produce"],
    ["consume"],
    ["offsets"],
    ["cluster", "describe"],
    ["cluster", "api-versions"],
    ["log", "dump"],
]


@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_help_of_every_command_has_an_example(command: list[str], capfd: pytest.CaptureFixture[str]) -> None:
    assert run([*command, "--help"]) == 0
    help_text = capfd.readouterr().out
    assert "Example" in help_text
    assert f"millstream {' '.join(command)}" in help_text
    assert "--json" in help_text


def test_exit_code_is_1_with_advice_when_no_broker_is_running(capfd: pytest.CaptureFixture[str]) -> None:
    (silent_port,) = free_ports(1)
    assert run(["topics", "list", "-b", f"127.0.0.1:{silent_port}"]) == 1
    output = capfd.readouterr()
    assert output.out == ""
    assert f"cannot connect to a broker at 127.0.0.1:{silent_port}" in output.err
    assert "millstream serve" in output.err


@pytest.mark.parametrize(
    "arguments",
    [
        ["topics", "create"],
        ["no-such-command"],
        ["topics", "create", "orders", "--config", "no-equals-sign"],
        ["groups", "reset-offsets", "billing", "--all-topics"],
        ["groups", "reset-offsets", "billing", "--all-topics", "--to-latest", "--to-earliest"],
        ["configs", "alter", "topic", "orders"],
        ["config", "example", "--hosts", ","],
        ["config", "example", "--hosts", "a,b,a"],
        ["quorum", "add", "4", "--address", "a:1,b:2"],
        ["users", "alter", "alice"],
        ["serve", "--set", "num.partition=3"],
        ["serve", "--set", "num.partitions=none"],
        ["serve", "--config", "/does/not/exist.properties"],
    ],
    ids=" ".join,
)
def test_exit_code_is_2_when_arguments_or_settings_are_invalid(
    arguments: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(arguments) == 2
    assert capfd.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "example"),
    [
        ("produce greetings hello", "echo hello | millstream produce greetings"),
        ("configs alter topic orders retention.ms=1000", "millstream configs alter topic orders --set"),
        ("configs describe orders", "millstream configs describe topic orders"),
    ],
)
def test_wrong_arguments_are_answered_with_an_example(
    arguments: str, example: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(arguments.split()) == 2
    assert f"Example: {example}" in capfd.readouterr().err


def test_exit_code_is_1_when_the_server_is_not_a_broker(capfd: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:

        def answer_as_a_web_server() -> None:
            connection, _ = server.accept()
            with connection:
                connection.recv(1000)
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        web_server = threading.Thread(target=answer_as_a_web_server)
        web_server.start()
        assert run(["topics", "list", "-b", f"127.0.0.1:{server.getsockname()[1]}"]) == 1
        web_server.join()
    assert "is not a Kafka broker" in capfd.readouterr().err


def test_name_that_no_host_can_have_is_named(capfd: pytest.CaptureFixture[str]) -> None:
    assert run(["topics", "list", "-b", "one..example:9092"]) == 1
    assert "cannot connect to a broker at one..example:9092 (invalid host name)" in capfd.readouterr().err


@pytest.mark.parametrize("address", ["http://localhost:9092", "localhost:99999", "localhost:port", ":9092"])
def test_invalid_address_is_rejected_without_connecting(address: str, capfd: pytest.CaptureFixture[str]) -> None:
    assert run(["topics", "list", "-b", address]) == 2
    assert f"invalid address '{address}': use host:port" in capfd.readouterr().err


def test_error_names_the_required_version_when_python_is_too_old(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "version_info", (3, 9, 18))
    assert __main__.main() == 1
    assert capfd.readouterr().err == "millstream: Python 3.11 or newer is required; this is Python 3.9\n"
    # The modules that run before this check must parse with an old Python.
    for module in (millstream, __main__):
        assert module.__file__ is not None
        ast.parse(Path(module.__file__).read_text(), feature_version=(3, 7))


@pytest.mark.slow
def test_error_tells_how_to_install_when_a_dependency_is_missing() -> None:
    started = subprocess.run(
        [sys.executable, "-S", "-m", "millstream", "serve"], cwd=ROOT, capture_output=True, text=True, timeout=30
    )
    assert started.returncode == 1
    assert started.stderr == (
        "millstream: the Python package crc32c is not installed: run `pip install .` or use ./scripts/serve\n"
    )


@pytest.mark.slow
def test_millstream_starts_in_the_directory_of_its_package() -> None:
    """There, Python finds its modules before packages with the same names. So do debuggers that start __main__.py."""
    package = Path(__main__.__file__).parent
    started = subprocess.run(
        [sys.executable, "-m", "millstream", "--version"], cwd=package, capture_output=True, text=True, timeout=60
    )
    assert started.stdout.startswith("millstream "), started.stderr


def test_error_names_the_package_when_only_one_command_needs_it(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "typer", None)
    monkeypatch.delitem(sys.modules, "millstream.broker.tools.cli.commands", raising=False)
    monkeypatch.setattr(sys, "argv", ["millstream", "topics", "list"])
    assert __main__.main() == 1
    assert capfd.readouterr().err.startswith("millstream: the Python package typer is not installed: ")


def test_interrupted_start_prints_no_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    class Loading(ModuleType):
        """A module that is still being loaded when the user presses Ctrl-C."""

        def __getattr__(self, name: str) -> object:
            raise KeyboardInterrupt

    monkeypatch.setitem(sys.modules, "millstream.broker.tools.cli.app", Loading("app"))
    assert __main__.main() == 130


def test_advice_how_to_continue_is_shown_when_the_cluster_is_gone_meanwhile() -> None:
    client = Client(Bootstrap([("127.0.0.1", free_ports(1)[0])], 1))
    with pytest.raises(ClientError, match="--skip-lines 4"), suggesting(client, ["orders"]):
        raise ClientError("line 5 was refused. To continue after the others, add --skip-lines 4")
