"""`millstream records erase`. The rules are in `operations/erasure.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, UnclearKey
from millstream.broker.text.number_types import NumberType
from millstream.broker.text.state_topics import StateChange, warn_of_change
from millstream.broker.tools.cli.options import DryRun, Json, SchemaRegistry, Yes
from millstream.broker.tools.cli.output import show_result, warn
from millstream.broker.tools.cli.plans import REPORT, obtain_consent
from millstream.broker.tools.cli.records.interrupts import ended_like_ctrl_c

if TYPE_CHECKING:
    from millstream.broker.schemas.values.framing import SchemaName
    from millstream.broker.schemas.values.key_comparison import TypedKeys
    from millstream.broker.schemas.values.schemas import ValueSchema


def erase(
    client: Client,
    topic: Annotated[str, typer.Argument(help="Name of a compacted topic.")],
    keys: Annotated[
        list[str], typer.Option("--key", "-k", help="The key, as text or as JSON for its schema. Can be repeated.")
    ],
    key_type: Annotated[
        NumberType | None,
        typer.Option("--key-type", metavar="TYPE", help=f"Keys are big-endian numbers: {', '.join(NumberType)}."),
    ] = None,
    schema_registry: SchemaRegistry = None,
    skip_unclear: Annotated[
        bool, typer.Option("--skip-unclear", help="Go on if some keys cannot be compared. Their values stay.")
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Erase all values of keys from a compacted topic.

    Compares every key of the topic, and fails without a change if it cannot. Keys with a schema need --schema-registry.

    Then it asks for a confirmation, and writes tombstones. It ends when no replica returns one of these values any
    more, or fails after ten minutes. On Apache Kafka, the topic has a lower max.compaction.lag.ms meanwhile.

    \b
    Example:
      millstream records erase customers --key customer-7 --key customer-8
    """
    from millstream.broker.operations.erasure import NOT_FOUND, UnclearKeys, plan_erasure  # this loads the producer

    typed = _typed_keys(client, topic, keys, key_type, schema_registry)
    try:
        plan = plan_erasure(client, topic, typed, skips_unclear=skip_unclear)
    except UnclearKeys as error:
        raise ClientError(f"{error}. To leave such keys as they are, add --skip-unclear") from None
    if plan.found and not dry_run:
        warn_of_change(topic, StateChange.DELETE_RECORDS, warn)
    obtain_consent(plan, yes=yes or dry_run)
    if dry_run:
        message = "This was a dry run. To erase the key, leave out --dry-run." if plan.found else NOT_FOUND
    else:
        with ended_like_ctrl_c():  # so that a lower max.compaction.lag.ms is undone
            message = plan.apply(client, REPORT).require_complete()
    rows = [{"topic": topic, "partition": index, "values": place.values} for index, place in sorted(plan.found.items())]
    show_result({"executed": not dry_run, "partitions": rows, "skipped": plan.skipped}, message, as_json=as_json)


def _typed_keys(
    client: Client, topic: str, texts: list[str], key_type: NumberType | None, registry_url: str | None
) -> TypedKeys:
    # Imported late: these load the encoders of schemas.
    from millstream.broker.schemas.values.key_comparison import TypedKeys, find_key_schema
    from millstream.broker.schemas.values.registry_lookups import asking, result_of
    from millstream.broker.tools.cli.records.registry_client import registry_of

    ask = asking(registry_of(client, registry_url)) if registry_url else None

    def find(name: SchemaName | None) -> ValueSchema | None:
        if ask is None:
            raise UnclearKey("seems to name a schema: add --schema-registry, or --key-type for binary numbers")
        return result_of(find_key_schema(ask, topic, name))

    try:
        return TypedKeys(texts, key_type, find)
    except ValueError as error:
        raise typer.BadParameter(f"a key {error}", param_hint="--key") from None
