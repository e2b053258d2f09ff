"""`millstream acls`: list, create and delete access control entries."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from itertools import product
from typing import Annotated

import typer

from millstream.broker.client.acls import (
    CONSUMER_OPERATIONS,
    PRODUCER_OPERATIONS,
    NamedResource,
    Row,
    acls_for,
    describe_acls,
)
from millstream.broker.client.client import Client
from millstream.broker.operations.access import AccessChange
from millstream.broker.security import CLUSTER_NAME, AclEffect, AclFilter, Operation, PatternType, Resource, word_of
from millstream.broker.tools.cli.admin.access_changes import AS_WRITTEN, AsWritten, Lockout, change_access
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import DryRun, Json, with_options
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, say_no_effect, show_result, show_rows
from millstream.protocol.messages.acls import ANY, MATCH

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="List, create and delete access control entries: who may do what."
)

COLUMNS = {
    "principal": "PRINCIPAL",
    "host": "HOST",
    "permission": "PERMISSION",
    "operation": "OPERATION",
    "resource": "RESOURCE",
    "pattern": "PATTERN",
    "name": "NAME",
}

# Part of an ACL filter: (permission type, principal, host). None matches any principal or host.
Whom = tuple[int, str | None, str | None]


class Pattern(StrEnum):
    LITERAL = "literal"
    PREFIXED = "prefixed"
    MATCH = "match"
    ANY = "any"


_PATTERNS = {
    Pattern.LITERAL: PatternType.LITERAL.value,
    Pattern.PREFIXED: PatternType.PREFIXED.value,
    Pattern.MATCH: MATCH,
    Pattern.ANY: ANY,
}


def _parse_operation(text: str) -> Operation:
    """Parse the name of an operation. As in Kafka's tool, `DescribeConfigs` and `describe-configs` are equal."""
    letters = text.replace("-", "").replace("_", "").upper()
    for operation in Operation:
        if operation.name.replace("_", "") == letters:
            return operation
    names = ", ".join(map(word_of, Operation))
    raise typer.BadParameter(f"{text!r} is not an operation: use one of {names}")


def _names(option: str, what: str) -> object:
    return typer.Option(option, metavar="NAME", help=f"{what}. '*' means all. Can be repeated.")


Resources = list[NamedResource]


def _resources(
    topic: Annotated[list[str] | None, _names("--topic", "A topic")] = None,
    group: Annotated[list[str] | None, _names("--group", "A consumer group")] = None,
    transactional_id: Annotated[list[str] | None, _names("--transactional-id", "A transactional id")] = None,
    delegation_token: Annotated[list[str] | None, _names("--delegation-token", "The id of a delegation token")] = None,
    user_principal: Annotated[list[str] | None, _names("--user-principal", "The owner of delegation tokens")] = None,
    cluster: Annotated[bool, typer.Option("--cluster", help="The cluster itself.")] = False,
) -> Resources:
    """The options that name resources. Like Kafka's tool, ignore the blanks around a name."""
    named = (
        (Resource.TOPIC, topic),
        (Resource.GROUP, group),
        (Resource.TRANSACTIONAL_ID, transactional_id),
        (Resource.DELEGATION_TOKEN, delegation_token),
        (Resource.USER, user_principal),
    )
    return [
        *((resource, name.strip()) for resource, names in named for name in names or ()),
        *([(Resource.CLUSTER, CLUSTER_NAME)] if cluster else []),
    ]


_PATTERN_HELP = "How names are compared: literal, or prefixed. To find entries, also match (all that affect it)."
Patterns = Annotated[Pattern, typer.Option(case_sensitive=False, help=_PATTERN_HELP)]
Principals = Annotated[
    list[str] | None, typer.Option("--principal", metavar="PRINCIPAL", help="Only entries for this principal.")
]
Allowed = Annotated[
    list[str] | None,
    typer.Option("--allow", metavar="PRINCIPAL", help="Who may do it, such as User:alice or 'User:*'."),
]
Denied = Annotated[
    list[str] | None, typer.Option("--deny", metavar="PRINCIPAL", help="Who may not do it, although others may.")
]
AllowedHosts = Annotated[
    list[str] | None,
    typer.Option("--allow-host", metavar="IP", help="The address or network to which --allow is limited."),
]
DeniedHosts = Annotated[
    list[str] | None,
    typer.Option("--deny-host", metavar="IP", help="The address or network to which --deny is limited."),
]
AsProducer = Annotated[
    bool, typer.Option("--producer", help="What a producer needs for these topics and transactional ids.")
]
AsConsumer = Annotated[bool, typer.Option("--consumer", help="What a consumer needs for these topics and groups.")]
Operations = Annotated[
    list[Operation] | None,
    typer.Option(
        "--operation", "-o", parser=_parse_operation, metavar="OPERATION", help="read, write, ... Default: all."
    ),
]


@app.command("list", cls=KafkaCommand)
@with_options(_resources)
def list_acls(
    client: Client,
    resources: Resources,
    principal: Principals = None,
    pattern: Patterns = Pattern.MATCH,
    as_json: Json = False,
) -> None:
    """List access control entries. With a name: all that affect it.

    \b
    Examples:
      millstream acls list
      millstream acls list --topic orders
      millstream acls list --principal User:alice --json
    """
    whom: list[Whom] = [(ANY, each, None) for each in principal or ()]
    found = [row for wanted in _filters(resources, whom, (), pattern) for row in describe_acls(client, wanted)]
    show_rows(_unique(found), columns=COLUMNS, as_json=as_json, empty="No ACLs.")


@app.command("create", cls=KafkaCommand)
@with_options(_resources)
def create_acls(
    client: Client,
    resources: Resources,
    allow: Allowed = None,
    deny: Denied = None,
    allow_host: AllowedHosts = None,
    deny_host: DeniedHosts = None,
    operation: Operations = None,
    producer: AsProducer = False,
    consumer: AsConsumer = False,
    pattern: Patterns = Pattern.LITERAL,
    as_written: AsWritten = False,
    dry_run: DryRun = False,
    yes: Lockout = False,
    as_json: Json = False,
) -> None:
    """Create access control entries. Entries that deny win over those that allow.

    \b
    Examples:
      millstream acls create --allow User:alice --producer --topic orders
      millstream acls create --allow User:bob --consumer --topic orders --group billing
      millstream acls create --allow User:bob --operation read --topic web- --pattern prefixed
      millstream acls create --deny User:eve --topic '*'
    """
    subjects = [
        *product([AclEffect.ALLOW], allow or (), allow_host or ["*"]),
        *product([AclEffect.DENY], deny or (), deny_host or ["*"]),
    ]
    if not subjects or not resources:
        raise typer.BadParameter("name a principal (--allow or --deny) and a resource, such as --topic")
    if pattern not in (Pattern.LITERAL, Pattern.PREFIXED):
        raise typer.BadParameter("new entries are literal or prefixed", param_hint="--pattern")
    for _, principal, _ in subjects:
        if ":" not in principal:
            raise typer.BadParameter(f"{principal} is not a principal; did you mean User:{principal}?")
    _check_hosts(allow, allow_host, deny, deny_host, like_kafka=current_tool() is not None)
    acls = []
    for resource, name in resources:
        wanted = [*(operation or ()), *_needed(resource, producer=producer, consumer=consumer)]
        if not (operation or producer or consumer):
            wanted = [Operation.ALL]
        acls += acls_for(subjects, [(resource, name)], wanted, PatternType(_PATTERNS[pattern]))
    if not acls and not as_written:
        raise typer.BadParameter(
            f"--producer or --consumer needs no permission for this: name a --topic or --operation. {AS_WRITTEN}"
        )
    acls = list(dict.fromkeys(acls))  # both roles need DESCRIBE
    change = AccessChange(created_acls=acls)
    change_access(client, change, as_written=as_written, yes=yes, dry_run=dry_run, as_json=as_json)
    show_result({"created": len(acls)}, f"Created {counted(len(acls), 'ACL')}.", as_json=as_json)


def _check_hosts(
    allow: Allowed, allow_host: AllowedHosts, deny: Denied, deny_host: DeniedHosts, *, like_kafka: bool
) -> None:
    """Refuse a host without its principal, because the command would apply to all hosts. Kafka's tool ignores it."""
    for option, principals, hosts in (("--allow", allow, allow_host), ("--deny", deny, deny_host)):
        if hosts and not principals:
            if not like_kafka:
                reason = f"it only limits {option}. Add the principal, or {option} 'User:*' for all users"
                raise typer.BadParameter(reason, param_hint=f"{option}-host")
            say_no_effect(f"{option}-host", f"it only limits {option}, as in {option} 'User:*'")


def _needed(resource: Resource, *, producer: bool, consumer: bool) -> list[Operation]:
    roles = [PRODUCER_OPERATIONS] * producer + [CONSUMER_OPERATIONS] * consumer
    return [operation for role in roles for operation in role.get(resource, ())]


@app.command("delete", cls=KafkaCommand)
@with_options(_resources)
def delete_acls(
    client: Client,
    resources: Resources,
    principal: Principals = None,
    allow: Allowed = None,
    deny: Denied = None,
    allow_host: AllowedHosts = None,
    deny_host: DeniedHosts = None,
    operation: Operations = None,
    producer: AsProducer = False,
    consumer: AsConsumer = False,
    pattern: Annotated[
        Pattern | None,
        typer.Option(case_sensitive=False, help=f"{_PATTERN_HELP} Default: literal, or any without a resource."),
    ] = None,
    dry_run: DryRun = False,
    yes: Lockout = False,
    as_json: Json = False,
) -> None:
    """Delete the access control entries that match all options, and print them.

    \b
    Examples:
      millstream acls delete --principal User:alice
      millstream acls delete --allow User:bob --operation read --topic web- --pattern prefixed
    """
    if principal and (allow or deny):
        raise typer.BadParameter(
            "it includes entries that deny: use it, or --allow and --deny", param_hint="--principal"
        )
    tool = current_tool()
    # Kafka's tool deletes only the entries that the same options create. It asks first, unless it has --force.
    _check_hosts(allow, allow_host, deny, deny_host, like_kafka=tool is not None and tool.has("--force"))
    hosts: list[str | None] = ["*" if tool else None]
    if tool and (allow or deny) and not (operation or producer or consumer):
        operation = [Operation.ALL]
    pattern = pattern or (Pattern.LITERAL if resources else Pattern.ANY)
    whom: list[Whom] = [(ANY, each, None) for each in principal or ()]
    whom += product([AclEffect.ALLOW], allow or (), allow_host or hosts)
    whom += product([AclEffect.DENY], deny or (), deny_host or hosts)
    if not resources and not whom:
        raise typer.BadParameter("name a principal or a resource, such as --topic")
    if producer or consumer:
        filters = [
            each
            for named in resources
            for one in (*(operation or ()), *_needed(named[0], producer=producer, consumer=consumer))
            for each in _filters([named], whom, [one], pattern)
        ]
        if not filters:
            raise typer.BadParameter("--producer or --consumer needs a --topic")
    else:
        filters = _filters(resources, whom, operation or (), pattern)
    deleted = change_access(client, AccessChange(deleted_acls=filters), yes=yes, dry_run=dry_run, as_json=as_json)
    show_rows(_unique(deleted), columns=COLUMNS, as_json=as_json, empty="No ACL matches. Nothing was deleted.")


def _filters(
    resources: Sequence[NamedResource],
    whom: Sequence[Whom],
    operations: Sequence[int],
    pattern: Pattern,
) -> list[AclFilter]:
    """A filter for each combination of resource, principal and operation. An empty argument matches everything."""
    named: Sequence[tuple[int, str | None]] = resources or [(ANY, None)]
    return [
        AclFilter(resource, _PATTERNS[pattern], name, principal, host, operation, effect)
        for (resource, name), (effect, principal, host), operation in product(
            named, whom or [(ANY, None, None)], operations or [ANY]
        )
    ]


def _unique(rows: Iterable[Row]) -> list[Row]:
    """The rows without duplicates. Several filters may find the same entry."""
    return [dict(row) for row in dict.fromkeys(tuple(row.items()) for row in rows)]
