"""How `users`, `acls` and `quotas` make their changes."""

from __future__ import annotations

from typing import Annotated

import typer

from millstream.broker.client.acls import Row
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.operations.access import AccessChange, LikelyMistake, plan_access, with_effects
from millstream.broker.operations.administrators import LastAdministrator
from millstream.broker.text.printing import with_full_stop
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run

AS_WRITTEN = "If you mean it, add --as-written"
AsWritten = Annotated[bool, typer.Option("--as-written", help="Accept names that look like a mistake.")]
Lockout = Annotated[bool, typer.Option("--yes", help="Do not ask, and go on even if no administrator would be left.")]


def change_access(
    client: Client,
    change: AccessChange,
    *,
    as_written: bool = False,
    yes: bool = False,
    dry_run: bool = False,
    as_json: bool = False,
) -> list[Row]:
    """Returns the deleted ACLs. A dry run ends the command.

    Under the names of Kafka's tools, any user name is accepted, and only a lockout is reported."""
    is_tool = current_tool() is not None
    try:
        plan = plan_access(
            client, change, checks_acls=not as_written, checks_users=not (as_written or is_tool), allows_lockout=yes
        )
    except LikelyMistake as error:
        raise typer.BadParameter(f"{with_full_stop(str(error))} {AS_WRITTEN}") from None
    except LastAdministrator as error:
        raise ClientError(f"{error}. If you mean it, add --yes") from None
    if is_tool and not dry_run:
        say(*plan.losses)
    else:
        plan = with_effects(client, plan, client.user)
    if dry_run:
        plan.validate_quotas(client)
        show_dry_run(plan, as_json=as_json)
        raise typer.Exit
    obtain_consent(plan, yes=yes)
    return plan.apply(client, REPORT).done
