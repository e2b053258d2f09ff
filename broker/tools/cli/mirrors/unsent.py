"""`millstream mirrors skip` and `accept-loss`: give up records that an outgoing mirror cannot send."""

from __future__ import annotations

from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.tools.cli.mirrors.options import Name
from millstream.broker.tools.cli.options import DryRun, Yes, parse_partitions
from millstream.broker.tools.cli.output import say
from millstream.broker.wire.mirror_commands import SkipRecords

OFFSET_MAX = 2**63 - 2


def skip(
    client: Client,
    name: Name,
    partition: Annotated[str, typer.Argument(metavar="TOPIC:PARTITION", help="The partition in this cluster.")],
    offset: Annotated[int, typer.Argument(min=0, max=OFFSET_MAX, help="The last offset that may be skipped.")],
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Let an outgoing mirror go on without the records up to OFFSET that its target refuses.

    Records that the target accepts are still sent, and none is deleted here. `status` shows the offset. At a
    terminal, the command asks first.

    Example: millstream mirrors skip up readings:0 1500
    """
    from millstream.broker.operations.mirrors import plan_skip
    from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run

    [(topic, numbers)] = parse_partitions([partition]).items()
    if numbers is None or len(numbers) != 1:
        raise typer.BadParameter(f"{partition!r} must name one partition, such as {topic}:0")
    plan = plan_skip(client, SkipRecords(name, topic, numbers[0], offset))
    if dry_run:
        show_dry_run(plan)
        return
    obtain_consent(plan, yes=yes)
    say(*plan.apply(client, REPORT).done.messages)


def accept_loss(client: Client, name: Name, dry_run: DryRun = False) -> None:
    """End the health warning about records that were deleted before an outgoing mirror had sent them.

    `status` still counts them. A further loss warns again.

    Example: millstream mirrors accept-loss up
    """
    from millstream.broker.operations.mirrors import plan_acceptance
    from millstream.broker.tools.cli.plans import REPORT, show_dry_run

    plan = plan_acceptance(client, name)
    if dry_run:
        show_dry_run(plan)
        return
    outcome = plan.apply(client, REPORT).done
    say(*outcome.messages)
    say("Accepted the loss." if outcome.topics else f"{name} has no new loss.")
