"""Options that have another meaning under the names of Kafka's tools."""

from __future__ import annotations

from collections.abc import Sequence

import typer

from millstream.broker.tools.cli.kafka_tools.invocation import CONSUMER, GROUPS, PRODUCER, KafkaTool
from millstream.broker.tools.cli.other_tools.kafka_cli_rewrites import take_option
from millstream.broker.tools.cli.other_tools.kcat_options import with_attached_values
from millstream.broker.tools.cli.output import say_no_effect

# The --timeout of kafka-consumer-groups has milliseconds, and ours has seconds. Smaller numbers are seconds.
TIMEOUT_MS_MIN = 1000


def tool_arguments(tool: KafkaTool, arguments: Sequence[str]) -> list[str]:
    """Replace these options with ones that mean the same under every name."""
    rest = list(arguments)
    if tool.has("--zookeeper"):
        raise typer.BadParameter("use --bootstrap-server HOST:PORT of a broker instead", param_hint="--zookeeper")
    if tool.has("--sizes") and tool.has_kafkas_output:
        raise typer.BadParameter("Kafka's format has no sizes: use `millstream topics`", param_hint="--sizes")
    if tool.name == CONSUMER:
        return ["--follow", *rest]
    if tool.name == PRODUCER:
        rest = with_attached_values(rest)
        if take_option(rest, "--timeout"):
            say_no_effect("--timeout", "lines are sent as soon as they are read. --max-block-ms limits the wait")
        return [f"--client-setting=max.block.ms={value}" for value in take_option(rest, "--max-block-ms")] + rest
    if tool.name == GROUPS:
        timeouts = [f"--timeout={_seconds(value)}" for value in take_option(rest, "--timeout")]
        # `groups_output` applies --verbose.
        rest = [each for each in rest if each != "--verbose" or not tool.has_kafkas_output]
        end = rest.index("--") if "--" in rest else len(rest)
        rest[end:end] = timeouts
    return rest


def _seconds(timeout: str) -> str:
    return str(int(timeout) / 1000) if timeout.isdecimal() and int(timeout) >= TIMEOUT_MS_MIN else timeout
