"""`millstream users`: list, add and delete users that log in with SCRAM."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.users import ITERATIONS_DEFAULT, Credential, describe_users
from millstream.broker.operations.access import AccessChange
from millstream.broker.security import ITERATIONS_MAX, ITERATIONS_MIN
from millstream.broker.text.files import TextFileError, decode_text
from millstream.broker.tools.cli.admin.access_changes import AsWritten, Lockout, change_access
from millstream.broker.tools.cli.kafka_tools import configs_output
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.options import DryRun, Json, Yes
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import say, say_no_effect, show_rows

app = typer.Typer(cls=KafkaGroup, no_args_is_help=True, help="List, add and delete SCRAM users.")

PASSWORD_BYTES_MAX = 64 * 1024
# Kafka's form: SCRAM-SHA-256=[iterations=8192,password=secret]
_CREDENTIAL = re.compile(r"(SCRAM-SHA-(?:256|512))=\[(?:iterations=(\d+),)?password=(.*)\]", re.DOTALL)
# One option can have the credentials of several mechanisms.
_BETWEEN_CREDENTIALS = re.compile(r"(?<=\]),\s*(?=SCRAM-SHA-)")


class Mechanism(StrEnum):
    SHA_256 = "SCRAM-SHA-256"
    SHA_512 = "SCRAM-SHA-512"


User = Annotated[str, typer.Argument(metavar="USER", help="Name of the user, without User: in front.")]
Mechanisms = Annotated[
    list[Mechanism] | None, typer.Option("--mechanism", "-m", help="A mechanism. Can be repeated. Default: all.")
]


def _check_entity_type(entity_type: str) -> str:
    if entity_type != "users":
        say_no_effect(f"--entity-type {entity_type}", "only users have passwords")
    return entity_type


EntityType = Annotated[str, typer.Option("--entity-type", hidden=True, callback=_check_entity_type)]


@app.command("list", cls=KafkaCommand)
def list_users(
    client: Client,
    user: Annotated[list[str] | None, typer.Argument(metavar="USER", help="Only these users.")] = None,
    as_json: Json = False,
    entity_type: EntityType = "users",
) -> None:
    """List the users with their mechanisms. Passwords cannot be read.

    \b
    Example:
      millstream users list
    """
    rows = [
        {"user": name, "mechanism": mechanism, "iterations": iterations}
        for name, mechanisms in describe_users(client, user).items()
        for mechanism, iterations in mechanisms.items()
    ]
    columns = {"user": "USER", "mechanism": "MECHANISM", "iterations": "ITERATIONS"}
    show_rows(rows, columns=columns, as_json=as_json, empty="There are no users.")


@app.command("set", cls=KafkaCommand)
def set_password(
    client: Client,
    user: User,
    mechanism: Mechanisms = None,
    iterations: Annotated[
        int, typer.Option("--iterations", "-i", help="More iterations make stolen credentials harder to use.")
    ] = ITERATIONS_DEFAULT,
    data: Annotated[
        Path | None,
        typer.Option(
            "--data", "-d", metavar="DIRECTORY", help="Data directory of a node that is new, or recovered and stopped."
        ),
    ] = None,
    as_written: AsWritten = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Add a user, or change the password.

    The password is read from the terminal or from standard input, because other users of this computer can see command
    lines.

    If all listeners require authentication, nobody could create its first user. In that case, use --data before
    the first start, for each node with the role of a controller. It also works after `millstream recover`, while
    that node is the only controller.

    \b
    Examples:
      millstream users set alice
      millstream users set admin --data /var/lib/millstream < password.txt
    """
    if dry_run and data is not None:
        raise typer.BadParameter("it needs a running cluster, so leave out --data", param_hint="--dry-run")
    password = "" if dry_run else _read_password(user)
    mechanisms = list(dict.fromkeys(mechanism or Mechanism))
    if data is not None:
        _write_first_users(data, user, password, mechanisms, iterations)
        return
    _alter(
        client,
        user,
        set=[(each, iterations, password) for each in mechanisms],
        as_written=as_written,
        yes=yes,
        dry_run=dry_run,
    )
    say(f"User {user} can log in with {' and '.join(mechanisms)}.")
    if password != password.strip():
        say("The password begins or ends with a space.")
    if not password.isascii():
        say(
            "Java's clients read files as ISO 8859-1. In their .properties files, write letters like \u00e4 as \\u00e4."
        )


@app.command("delete", cls=KafkaCommand)
def delete_user(
    client: Client, user: User, mechanism: Mechanisms = None, dry_run: DryRun = False, yes: Lockout = False
) -> None:
    """Delete the password of a user. Millstream closes its connections; Kafka does not.

    Its ACLs and quotas stay. The command names them, and says how to remove them.

    \b
    Example:
      millstream users delete alice
    """
    if not mechanism:
        mechanism = [Mechanism(name) for name in describe_users(client, [user])[user]]
    _alter(client, user, delete=mechanism, yes=yes, dry_run=dry_run)
    say(f"User {user} can no longer log in with {' and '.join(mechanism)}.")


@app.command("alter", cls=KafkaCommand, hidden=True)
def alter_user(
    client: Client,
    user: User,
    add: Annotated[list[str] | None, typer.Option("--add-config", metavar="MECHANISM=[password=...]")] = None,
    delete: Annotated[list[str] | None, typer.Option("--delete-config", metavar="MECHANISM,...")] = None,
    entity_type: EntityType = "users",
    yes: Lockout = False,
) -> None:
    """Change the password with the words of kafka-configs. `set` does not show it on the command line.

    \b
    Example:
      millstream users --alter --add-config 'SCRAM-SHA-256=[password=secret]' --entity-type users --entity-name alice
    """
    changes = []
    for text in [part for option in add or [] for part in _BETWEEN_CREDENTIALS.split(option.strip())]:
        match = _CREDENTIAL.fullmatch(text)
        if match is None or ",iterations=" in match[3]:
            raise typer.BadParameter(
                "it must have the form SCRAM-SHA-256=[iterations=4096,password=...]", param_hint="--add-config"
            )
        name, iterations, password = match.groups()
        changes.append((Mechanism(name), int(iterations or ITERATIONS_DEFAULT), password))
    deleted = [name.strip() for option in delete or [] for name in option.split(",")]
    if unknown := set(deleted) - set(Mechanism):
        raise typer.BadParameter(f"{min(unknown)!r} is not one of {', '.join(Mechanism)}", param_hint="--delete-config")
    if not changes and not deleted:
        raise typer.BadParameter("no change given: use --add-config or --delete-config")
    _alter(client, user, set=changes, delete=[Mechanism(name) for name in deleted], as_written=True, yes=yes)
    if imitated_tool():
        configs_output.show_altered("user", user)
    else:
        say(f"Changed user {user}.")


def _alter(
    client: Client,
    user: str,
    *,
    set: Sequence[tuple[Mechanism, int, str]] = (),
    delete: Sequence[Mechanism] = (),
    as_written: bool = False,
    yes: bool = False,
    dry_run: bool = False,
) -> None:
    if not all(ITERATIONS_MIN <= iterations <= ITERATIONS_MAX for _, iterations, _ in set):
        raise typer.BadParameter(f"the iterations must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}")
    change = AccessChange(passwords={user: [Credential(*each) for each in set]}, deleted_mechanisms={user: delete})
    change_access(client, change, as_written=as_written or not set, yes=yes, dry_run=dry_run)


def _read_password(user: str) -> str:
    if sys.stdin.isatty():
        return str(typer.prompt(f"Password for {user}", hide_input=True, confirmation_prompt=True, err=True))
    data = sys.stdin.buffer.readline(PASSWORD_BYTES_MAX)
    if not json.detect_encoding(data).startswith("utf-8"):
        data += sys.stdin.buffer.read(PASSWORD_BYTES_MAX)  # in UTF-16, a line does not end with the byte of \n
    try:
        password = decode_text(data).partition("\n")[0].rstrip("\r")
    except TextFileError as error:
        raise typer.BadParameter(f"the password on standard input {error}") from None
    if not password:
        raise typer.BadParameter("the password on standard input is empty")
    return password


def _write_first_users(data: Path, user: str, password: str, mechanisms: Sequence[Mechanism], iterations: int) -> None:
    from millstream.broker.cluster import write_first_users
    from millstream.broker.extensions.backup import set_recovered_user
    from millstream.wal import OsFilesystem

    if (data / "metadata").exists():
        set_recovered_user(str(data), user, password, mechanisms, iterations)
        say(f"User {user} can log in with {' and '.join(mechanisms)} when the node has started.")
        return
    write_first_users(OsFilesystem(), str(data), {user: password}, mechanisms, iterations=iterations)
    say(f"User {user} will exist when the cluster is created. Do the same for the other controllers.")
