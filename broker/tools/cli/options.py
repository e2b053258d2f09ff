"""Command-line options that several commands share, and parsers for their values.

A command with a parameter `client: Client` has the options that name the cluster: see `with_client`.
"""

from __future__ import annotations

import inspect
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import wraps
from typing import Annotated, Any, get_type_hints

import typer

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.errors import ClientError, InvalidArgument, NoBroker, TimedOut, UnknownTopic, Unreachable
from millstream.broker.text.amounts import plain_duration, relative_time_ms
from millstream.broker.text.times import check_milliseconds, iso_milliseconds
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.output import say
from millstream.protocol import KafkaError, TopicPartition

Json = Annotated[bool, typer.Option("--json", help="Print the result as JSON.")]
NamesOnly = Annotated[bool, typer.Option("--names", help="Print only the names, one on each line.")]
NodeId = Annotated[int, typer.Argument(metavar="NODE", help="Id of the node.")]
NamedPartitions = Annotated[
    list[str], typer.Argument(metavar="TOPIC[:PARTITION,...]", help="Topics, or some of their partitions.")
]
# Topics as an option, for commands that already have arguments.
TOPIC_OPTION = typer.Option(
    "--topic", "-t", metavar="TOPIC[:PARTITION,...]", help="Topic, or some of its partitions. Can be repeated."
)
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show what would happen.")]
Yes = Annotated[bool, typer.Option("--yes", help="Do not ask for a confirmation.")]
Throttle = Annotated[
    int | None,
    typer.Option("--throttle", min=1, metavar="BYTES", help="Maximum bytes per second that each node copies."),
]
ConsoleProperties = Annotated[
    list[str] | None, typer.Option("--console-property", hidden=True, help="NAME=VALUE for Kafka's console tools.")
]

SCHEMA_REGISTRY_VARIABLE = "MILLSTREAM_SCHEMA_REGISTRY"
SchemaRegistry = Annotated[
    str | None,
    typer.Option(
        "--schema-registry",
        "-r",
        envvar=SCHEMA_REGISTRY_VARIABLE,
        metavar="URL",
        help="Schema registry for Avro, JSON Schema and Protobuf, such as http://127.0.0.1:8081.",
    ),
]

DEFAULT_BOOTSTRAP = "127.0.0.1:9092"
DEFAULT_TIMEOUT_S = 15.0
TIMEOUT_S_MAX = 1_000_000
# The client settings that limit how long Kafka's tools wait for a broker.
START_WAIT_SETTINGS = ("default.api.timeout.ms", "max.block.ms")
# Environment variables that can replace --bootstrap-server and --command-config.
BOOTSTRAP_VARIABLES = ["MILLSTREAM_BOOTSTRAP_SERVERS", "KAFKA_BOOTSTRAP_SERVERS"]
COMMAND_CONFIG_VARIABLE = "MILLSTREAM_COMMAND_CONFIG"
GRANT = "millstream acls create"
PARTITION_MAX = 2**31 - 1


def with_client(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a parameter of the type Client with the options that name the cluster.

    Other commands are returned unchanged."""
    hints = get_type_hints(command, include_extras=True)
    name = next((name for name, hint in hints.items() if hint is Client), None)
    if name is None:
        return command

    @wraps(command)
    def run(**given: Any) -> None:
        options = {option: given.pop(option) for option in cluster if option in given}
        with connected(**options) as client:
            command(**{name: client}, **given)

    cluster = inspect.signature(connected, eval_str=True).parameters
    own = [parameter for parameter in inspect.signature(command).parameters.values() if parameter.name != name]
    added = [parameter.replace(kind=parameter.KEYWORD_ONLY) for parameter in cluster.values()]
    _declare(run, [*own, *added], hints | {parameter.name: parameter.annotation for parameter in added})
    return run


def with_options(options: Callable[..., Any]) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Replace a parameter of a command with several options, which other commands have as well.

    `options` declares them as its parameters, and returns the value of the replaced parameter. It can also be that
    value's data class."""
    declared = inspect.signature(options).parameters
    option_hints = get_type_hints(options, include_extras=True)
    kind = option_hints.pop("return", options)

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        hints = get_type_hints(command, include_extras=True)
        name = next(name for name, hint in hints.items() if hint == kind)

        @wraps(command)
        def run(**given: Any) -> None:
            result = options(**{option: given.pop(option) for option in declared})
            command(**{name: result}, **given)

        signature = inspect.signature(command)
        parameters = [
            each
            for parameter in signature.parameters.values()
            for each in (declared.values() if parameter.name == name else [parameter])
        ]
        _declare(run, parameters, hints | option_hints)
        return run

    return decorate


def _declare(command: Callable[..., None], parameters: Sequence[inspect.Parameter], hints: dict[str, Any]) -> None:
    """Give a command these parameters. Some versions of typer read the types in its signature, others its annotations.

    Both get the evaluated types: those in `parameters` are still text."""
    typed = [parameter.replace(annotation=hints[parameter.name]) for parameter in parameters]
    command.__signature__ = inspect.Signature(typed)  # type: ignore[attr-defined]
    command.__annotations__ = {parameter.name: parameter.annotation for parameter in typed}


@contextmanager
def connected(
    bootstrap_server: Annotated[
        str,
        typer.Option(
            "--bootstrap-server",
            "-b",
            envvar=BOOTSTRAP_VARIABLES,
            metavar="HOST:PORT,...",
            help="Address of at least one broker of the cluster.",
        ),
    ] = DEFAULT_BOOTSTRAP,
    timeout: Annotated[
        float,
        typer.Option(
            "--timeout", min=0.1, max=TIMEOUT_S_MAX, metavar="SECONDS", help="How long to wait for each response."
        ),
    ] = DEFAULT_TIMEOUT_S,
    command_config: Annotated[
        str | None,
        typer.Option(
            "--command-config",
            envvar=COMMAND_CONFIG_VARIABLE,
            metavar="FILE",
            help="Client settings for TLS and SASL, with the keys of Java's clients or of librdkafka.",
        ),
    ] = None,
    kcat_settings: Annotated[
        list[str] | None, typer.Option("-X", hidden=True, help="The same as NAME=VALUE, as in kcat.")
    ] = None,
    client_setting: Annotated[
        list[str] | None, typer.Option("--client-setting", hidden=True, help="The same as NAME=VALUE, as in Kafka.")
    ] = None,
) -> Iterator[Client]:
    """A client that is closed at the end of the `with` block. Errors say which option may help.

    Its parameters are the options that `with_client` adds to a command."""
    settings: dict[str, str] = {}
    security = None
    command_config = command_config or None  # an empty option overrides the environment variable
    if command_config is not None or kcat_settings or client_setting:
        # Imported late: most commands run without these options.
        from millstream.broker.security import client_config

        of_kcat = dict(parse_pairs(kcat_settings or (), option="-X"))
        client_config.check_kcat_settings(of_kcat)
        overrides = dict(parse_pairs(client_setting or (), option="--command-property")) | of_kcat
        settings = client_config.client_settings(command_config, overrides, like_kafka=current_tool() is not None)
        security = client_config.client_security(settings, command_config or "the command line")
    client = Client(_as_kafka_tool(Bootstrap(parse_addresses(bootstrap_server), timeout, security), settings))
    try:
        yield client
    except NoBroker as error:
        advice = "Start one with `millstream serve`, or give another address with --bootstrap-server"
        raise NoBroker(f"{error}. {advice}") from None
    except TimedOut as error:
        raise TimedOut(f"{error}; --timeout allows more time") from None
    except Unreachable as error:
        if security is not None:
            raise
        raise Unreachable(f"{error}; if it needs TLS or a login, use --command-config") from None
    finally:
        client.close()


def _as_kafka_tool(bootstrap: Bootstrap, settings: Mapping[str, str]) -> Bootstrap:
    """Under the name of one of Kafka's tools, wait for a broker that is starting, and apply further settings."""
    tool = current_tool()
    if tool is None:
        return bootstrap
    limits_s = [int(settings[name]) / 1000 for name in START_WAIT_SETTINGS if settings.get(name, "").isdecimal()]
    wait_s = min(limits_s, default=bootstrap.timeout_s) if tool.waits_for_broker else 0.0
    return replace(
        bootstrap,
        timeout_s=max(bootstrap.timeout_s, min(wait_s, TIMEOUT_S_MAX)),
        client_id=settings.get("client.id", bootstrap.client_id),
        start_wait_s=wait_s,
        on_start_wait=lambda error: say(f"Waiting up to {wait_s:g} seconds: {error}."),
    )


@contextmanager
def needing(client: Client, operation: str, topic: str, options: Sequence[str]) -> Iterator[None]:
    """Turn a bare authorization error in the `with` block into one that names the missing permission.

    The message suggests `millstream acls create` with `options` to grant it."""
    try:
        with suggesting(client, [topic]):
            yield
    except KafkaError as error:
        if not error.code.name.endswith("AUTHORIZATION_FAILED") or GRANT in error.message:
            raise
        user = f"User:{client.user or 'NAME'}"
        command = f"{GRANT} --allow {shlex.join([user, *options])}"
        lacks = f"{user} has no {operation} permission for the topic '{topic}'"
        raise KafkaError(error.code, f"{lacks}. To grant it: {command}") from None


@contextmanager
def suggesting(client: Client, topics: Sequence[str]) -> Iterator[None]:
    """If the `with` block fails because one of `topics` does not exist, suggest a similar name in the error."""
    try:
        yield
    except UnknownTopic as error:
        known = [found.name or "" for found in client.metadata(None).topics]
        for topic in topics:
            if topic not in known and (question := did_you_mean(topic, known)):
                raise UnknownTopic(f"{error}{question}") from None
        raise


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """A question to append to an error, or nothing if no known name is similar."""
    from difflib import get_close_matches

    similar = get_close_matches(name, known, 1)
    return f". Did you mean {similar[0]}?" if similar else ""


def confirm(words: str, *, otherwise: str) -> None:
    """Ask the user to confirm by typing `words`.

    Raises ClientError for any other input, with the message "not confirmed, so `otherwise`"."""
    say(f"To continue, type: {words}")
    if sys.stdin.readline().strip() != words:
        raise ClientError(f"not confirmed, so {otherwise}. To skip the question, for example in a script, add --yes")


def parse_settings(items: Sequence[str], *, option: str) -> dict[str, str]:
    """Parse `key=value` arguments, without the blanks around both. `option` is named in the error message.

    Durations such as `7d` become numbers, except under the names of Kafka's tools."""
    result: dict[str, str] = {}
    for key, value in parse_pairs(items, option=option):
        key, value = key.strip(), value.strip() if current_tool() else plain_duration(key, value.strip())
        if result.setdefault(key, value) != value:
            # The message omits the values, because they may be secrets.
            raise typer.BadParameter(f"{key} has two different values", param_hint=option)
    return result


def parse_lists(items: Sequence[str], *, option: str) -> dict[str, str]:
    """Parse `key=items` arguments. The items of a repeated key are joined."""
    result: dict[str, str] = {}
    for key, value in parse_pairs(items, option=option):
        result[key.strip()] = ",".join(filter(None, [result.get(key.strip()), value.strip()]))
    return result


def parse_pairs(items: Sequence[str], *, option: str) -> list[tuple[str, str]]:
    """Parse `name=value` arguments. Names can be repeated."""
    result = []
    for item in items:
        name, separator, value = item.partition("=")
        if not separator or not name:
            raise typer.BadParameter(f"{item!r} must have the form key=value", param_hint=option)
        result.append((name, value))
    return result


def parse_partitions(items: Sequence[str]) -> dict[str, list[int] | None]:
    """Parse `topic` or `topic:0,1` arguments. Returns the partitions of each topic, or None for all partitions."""
    result: dict[str, list[int] | None] = {}
    for item in items:
        topic, separator, numbers = item.partition(":")
        if not separator:
            result[topic] = None
            continue
        if not all(number.isdecimal() and int(number) <= PARTITION_MAX for number in numbers.split(",")):
            raise typer.BadParameter(f"{item!r} must have the form TOPIC or TOPIC:0,1,2")
        known = result.setdefault(topic, [])
        if known is not None:
            known += [number for number in dict.fromkeys(map(int, numbers.split(","))) if number not in known]
    return result


def named_partitions(client: Client, items: Sequence[str]) -> list[TopicPartition]:
    """The partitions that `topic` or `topic:0,1` arguments name. Raises ClientError if one does not exist."""
    named = []
    for topic, numbers in parse_partitions(items).items():
        with suggesting(client, [topic]):
            known = client.partitions(topic)
        if numbers is not None and (unknown := set(numbers) - set(known)):
            raise ClientError(f"topic {topic} has no partition {min(unknown)}")
        named += [(topic, number) for number in (known if numbers is None else numbers)]
    return named


def parse_nodes(text: str, *, option: str = "--to") -> list[int]:
    """Parse `1,2,3`."""
    if not all(name.strip().isdecimal() for name in text.split(",")):
        raise typer.BadParameter(f"{text!r} must have the form 1,2,3", param_hint=option)
    return list(dict.fromkeys(int(name) for name in text.split(",")))


def parse_time_ms(text: str) -> int:
    """Parse `-5m`, `@1700000000000` or an ISO 8601 time to milliseconds since 1970. The default time zone is UTC.

    Like Kafka's tools, commands under their names know no relative times."""
    if not current_tool() and (time_ms := relative_time_ms(text)) is not None:
        return time_ms
    try:
        if text.startswith("@") and text[1:].isdecimal():
            return check_milliseconds(int(text[1:]))
        return iso_milliseconds(text)
    except ValueError as error:
        relative = "" if current_tool() else "-5m for five minutes ago (units: ms, s, m, h, d, w), "
        raise InvalidArgument(
            f"invalid time {text!r}: it {error}. Use {relative}2026-01-31T12:00:00 (UTC), 2026-01-31T12:00:00+01:00, "
            "or @ and milliseconds since 1970"
        ) from None
