"""The command `cub` of the Docker image. Scripts for Confluent's image use it to wait for brokers."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from typing import Annotated

import typer

from millstream.broker.client.errors import ClientError, InvalidArgument, LoginRefused, Unreachable
from millstream.broker.tools.cli.app import exit_code_of
from millstream.broker.tools.cli.options import connected
from millstream.broker.tools.cli.output import say, say_no_effect
from millstream.protocol import KafkaError

RETRY_S = 0.25
ATTEMPT_S_MIN, ATTEMPT_S_MAX = 1.0, 5.0

app = typer.Typer(add_completion=False, rich_markup_mode=None, help="Wait for brokers, as in Confluent's image.")


@app.command("kafka-ready")
def kafka_ready(
    brokers: Annotated[int, typer.Argument(help="How many brokers the cluster must have.")],
    seconds: Annotated[int, typer.Argument(help="How long to wait.")],
    bootstrap: Annotated[str, typer.Option("--bootstrap_broker_list", "-b", metavar="HOST:PORT,...")] = "",
    config: Annotated[str | None, typer.Option("--config", "-c", help="File with settings for TLS and SASL.")] = None,
    zookeeper: Annotated[str, typer.Option("--zookeeper_connect", "-z", hidden=True)] = "",
    protocol: Annotated[str, typer.Option("--security-protocol", "-s", hidden=True)] = "",
) -> None:
    """Wait until the cluster has enough brokers. The exit status is 1 if the time runs out."""
    if zookeeper or not bootstrap:
        raise InvalidArgument("name a broker with -b HOST:PORT. -z cannot work: brokers do not register in ZooKeeper")
    if protocol:
        say_no_effect("--security-protocol", "security.protocol in the file of --config chooses the protocol")
    deadline = time.monotonic() + seconds
    while problem := _why_not_ready(bootstrap, config, brokers, deadline - time.monotonic()):
        if time.monotonic() >= deadline:
            raise ClientError(f"the cluster is not ready after {seconds} s: {problem}")
        time.sleep(RETRY_S)


@app.command("zk-ready", context_settings={"allow_extra_args": True})
def zk_ready() -> None:
    """Succeed at once, because Millstream needs no ZooKeeper."""
    say("Note: zk-ready has no effect: Millstream needs no ZooKeeper.")


def _why_not_ready(bootstrap: str, config: str | None, expected: int, remaining_s: float) -> str:
    with connected(bootstrap, min(max(remaining_s, ATTEMPT_S_MIN), ATTEMPT_S_MAX), config) as client:
        try:
            found = len(client.brokers())
        except (Unreachable, LoginRefused, KafkaError) as error:  # another script may still have to create the user
            return str(error)
    return "" if found >= expected else f"it has {found} of {expected} brokers"


def main(arguments: Sequence[str]) -> int:
    return exit_code_of(lambda: app(args=list(arguments), prog_name="cub"))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
