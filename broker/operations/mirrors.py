"""Changes the state of a mirror's topics. The node that runs the mirror finds the effect, in a dry run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import Outcome, send_command
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.wire.mirror_commands import ChangeTopics

# The actions that cannot be undone, each with its loss.
FINAL = {
    "promote": "Copying ends: these topics become ordinary ones.",
    "failover": "Copying ends, also if the source has more records: these topics become ordinary ones.",
    "recover": "The copies lose all records that the source does not have.",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class MirrorChange(Plan):
    """`topics` are those that the command would change."""

    command: ChangeTopics
    topics: Sequence[str] = ()

    @property
    def consent(self) -> Consent:
        # A promotion is refused until everything is copied, so it loses no record.
        return Consent.QUESTION if self.losses and self.command.action != "promote" else Consent.NONE

    @property
    def name(self) -> str:
        return self.command.name if self.command.action in FINAL else ""

    def apply(self, client: Client, report: Report = SILENT) -> Result[Outcome]:
        """Has a failure for each topic that stays as it is."""
        outcome = send_command(client, self.command, Outcome)
        return Result(outcome, [ClientError(refusal) for refusal in outcome.refusals])


def plan_change(client: Client, command: ChangeTopics) -> MirrorChange:
    return change_of(command, send_command(client, msgspec.structs.replace(command, dry_run=True), Outcome))


def change_of(command: ChangeTopics, preview: Outcome) -> MirrorChange:
    """The plan for a command whose dry run has returned `preview`."""
    is_final = command.action in FINAL and bool(preview.topics)
    return MirrorChange(
        title=f"{command.action.capitalize()} the topics of {command.name}",
        losses=[FINAL[command.action]] if is_final else [],
        counts=preview.messages,
        command=command,
        topics=preview.topics,
    )
