"""`millstream groups pause` and `resume`: stop and continue the delivery of records to a share group.

A pause helps while a service that the group's consumers depend on is down."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.share_groups import ShareOffset
from millstream.broker.tools.cli.options import DryRun, Json
from millstream.broker.tools.cli.output import show_result
from millstream.broker.tools.cli.plans import REPORT, show_dry_run

Group = Annotated[str, typer.Argument(help="Name of the share group.")]


def pause(client: Client, group: Group, dry_run: DryRun = False, as_json: Json = False) -> None:
    """Deliver no more records to a share group, until `millstream groups resume`.

    Its members keep the records that they have. All others wait.

    \b
    Example:
      millstream groups pause thumbnails
    """
    _change(client, group, paused=True, dry_run=dry_run, as_json=as_json)


def resume(client: Client, group: Group, dry_run: DryRun = False, as_json: Json = False) -> None:
    """Let a paused share group continue.

    \b
    Example:
      millstream groups resume thumbnails
    """
    _change(client, group, paused=False, dry_run=dry_run, as_json=as_json)


def _change(client: Client, group: str, *, paused: bool, dry_run: bool, as_json: bool) -> None:
    from millstream.broker.operations.queues import plan_pause  # imported late: loads all settings

    plan = plan_pause(client, group, paused=paused)
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    plan.apply(client, REPORT)
    show_result({"group": group, "paused": paused}, f"{'Paused' if paused else 'Resumed'} {group}.", as_json=as_json)


def sentences(topic: str, index: int, offset: ShareOffset) -> list[str]:
    """Remarks for the user about a share group's unfinished records in a partition, such as delayed ones."""
    found = []
    if offset.next_due_ms is not None:
        next_due = datetime.fromtimestamp(offset.next_due_ms / 1000, UTC).isoformat(" ", "seconds")
        jobs = "1 record is" if offset.delayed == 1 else f"{offset.delayed} records are"
        found.append(f"{jobs} delayed, the next one until {next_due}")
    if offset.may_have_more_delayed:
        found.append("more records may be delayed: not all due times are read yet")
    if offset.retried:
        jobs = "1 released record waits" if offset.retried == 1 else f"{offset.retried} released records wait"
        found.append(f"{jobs} for the next attempt")
    if offset.last_expiry_ms is not None:
        last = datetime.fromtimestamp(offset.last_expiry_ms / 1000, UTC).isoformat(" ", "seconds")
        locks = "1 lock has" if offset.expired_locks == 1 else f"{offset.expired_locks} locks have"
        found.append(
            f"{locks} expired, the last one at {last}, so jobs may run twice: set share.member.max.record.locks, "
            "or raise share.record.lock.duration.ms"
        )
    if count := offset.waiting_letters:
        why = offset.problem or "they are being written"
        letters = "1 dead letter is" if count == 1 else f"{count} dead letters are"
        found.append(f"{letters} not written yet: {why}")
    return [f"{topic}-{index}: {each}" for each in found]
