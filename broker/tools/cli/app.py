"""Runs a `millstream` command and turns exceptions into an error message on stderr and an exit code.

Exit codes: 0 success, 1 failure, 2 wrong command line or broker configuration, 130 interrupted with Ctrl-C.
Under the names of Kafka's tools, 1 replaces 2.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING

from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.text.config_errors import ConfigError, ConfigErrors
from millstream.broker.tools.cli.output import accept_any_text, os_error_text, say
from millstream.protocol import ErrorCode, KafkaError, ProtocolError

if TYPE_CHECKING:
    from millstream.broker.tools.cli.kafka_tools.invocation import KafkaTool

SUCCESS, FAILURE, USAGE_ERROR, INTERRUPTED = 0, 1, 2, 130


def run(arguments: Sequence[str]) -> int:
    """Run the command given by `arguments` (without the program's name). Returns the exit code."""
    accept_any_text()
    return exit_code_of(lambda: _execute(arguments))


def exit_code_of(command: Callable[[], None]) -> int:
    """Run `command`, and print its exception for people."""
    try:
        command()
    except SystemExit as error:
        return error.code if isinstance(error.code, int) else SUCCESS
    except ConfigErrors as several:
        for each in several.errors:
            _print_error(str(each), USAGE_ERROR)
        return USAGE_ERROR
    except (ConfigError, InvalidArgument) as error:
        return _print_error(str(error), USAGE_ERROR)
    except ClientError as error:
        return _print_error(str(error), FAILURE)
    except KafkaError as error:
        exit_code = USAGE_ERROR if error.code is ErrorCode.INVALID_REGULAR_EXPRESSION else FAILURE
        return _print_error(f"{error.message} ({error.code.name})" if error.message else error.code.name, exit_code)
    except ProtocolError as error:
        return _print_error(f"the broker sent a response that cannot be decoded: {error}", FAILURE)
    except OSError as error:
        return _print_error(os_error_text(error), FAILURE)
    except KeyboardInterrupt:
        return INTERRUPTED
    except Exception as error:
        # Imported late: most commands need no data directory.
        from millstream.broker.platform.data_directory import UnusableDirectory
        from millstream.wal import StorageError

        if not isinstance(error, StorageError | UnusableDirectory):
            raise
        return _print_error(str(error), FAILURE)
    return SUCCESS


def _execute(arguments: Sequence[str]) -> None:
    if arguments[:1] == ["serve"]:
        from millstream.broker.tools.cli.serve import parse_simple_arguments, run_broker

        options = parse_simple_arguments(arguments[1:])
        if options is not None:
            return run_broker(options)
    # Imported late: this imports typer, which a running broker does not need.
    from millstream.broker.tools.cli.other_tools.other_names import kafka_tool_of

    tool = kafka_tool_of(arguments)
    return _call(arguments) if tool is None else _call_as(tool, arguments)


def _call_as(tool: KafkaTool, arguments: Sequence[str]) -> None:
    from millstream.broker.tools.cli.kafka_tools.invocation import TOPICS, running_as
    from millstream.broker.tools.cli.kafka_tools.topics_output import errors_shown

    def call() -> None:
        with running_as(tool), errors_shown(tool) if tool.name == TOPICS and tool.has_kafkas_output else nullcontext():
            _call(arguments)

    exit_code = exit_code_of(call)
    raise SystemExit(FAILURE if exit_code == USAGE_ERROR else exit_code)


def _call(arguments: Sequence[str]) -> None:
    from millstream.broker.tools.cli.commands import app_for
    from millstream.broker.tools.cli.other_tools.kafka_cli_compat import with_own_command
    from millstream.broker.tools.cli.other_tools.other_names import known_command

    arguments = with_own_command(known_command(arguments))
    try:
        app_for(arguments)(args=list(arguments), prog_name="millstream")
    except (FileNotFoundError, IsADirectoryError, NotADirectoryError) as error:
        if any(error.filename in (each, each.partition("=")[2]) for each in arguments):
            raise InvalidArgument(os_error_text(error)) from None
        raise


def _print_error(message: str, exit_code: int) -> int:
    say(f"millstream: {message}")
    return exit_code
