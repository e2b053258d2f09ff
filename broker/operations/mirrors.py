"""Creates, changes and deletes mirrors. The node that runs a mirror finds the effect of a command, in a dry run."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import (
    Declared,
    Outcome,
    TopicStatus,
    describe_mirror,
    require_outgoing,
    send_command,
)
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.text.printing import count_text
from millstream.broker.wire.mirror_commands import (
    AcceptLoss,
    AlterMirror,
    ChangeTopics,
    CreateMirror,
    DeclareMirror,
    DeleteMirror,
    PlanAlteration,
    PlanMirror,
    SkipRecords,
)

# The actions that cannot be undone, each with its loss.
FINAL = {
    "promote": "Copying ends: these topics become ordinary ones.",
    "failover": "Copying ends, also if the source has more records: these topics become ordinary ones.",
    "recover": "The copies lose all records that the source does not have.",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class MirrorChange(Plan):
    """`topics` are those that the command would change."""

    command: CreateMirror | AlterMirror | ChangeTopics | SkipRecords | AcceptLoss | DeleteMirror
    topics: Sequence[str] = ()

    @property
    def consent(self) -> Consent:
        # A promotion is refused until everything is copied, so it loses no record.
        return Consent.QUESTION if self.losses and self._action != "promote" else Consent.NONE

    @property
    def name(self) -> str:
        return self.command.name if self._action in FINAL else ""

    @property
    def _action(self) -> str:
        return self.command.action if isinstance(self.command, ChangeTopics) else ""

    def apply(self, client: Client, report: Report = SILENT) -> Result[Outcome]:
        """Has a failure for each topic that stays as it is."""
        outcome = send_command(client, self.command, Outcome)
        return Result(outcome, [ClientError(refusal) for refusal in outcome.refusals])


def plan_creation(client: Client, command: CreateMirror) -> MirrorChange:
    """Only a mirror into existing topics can lose records."""
    preview = send_command(client, PlanMirror(command.name, command.settings, command.existing), Outcome)
    return MirrorChange(
        title=f"Create the mirror {command.name}",
        losses=preview.messages if command.existing else [],
        notes=[] if command.existing else preview.messages,
        command=command,
        topics=preview.topics,
    )


def plan_alteration(client: Client, command: AlterMirror) -> MirrorChange:
    preview = send_command(client, PlanAlteration(command.name, command.settings), Outcome)
    title = f"Change {', '.join(command.settings)} of the mirror {command.name}"
    return MirrorChange(title=title, notes=preview.messages, command=command)


def plan_change(client: Client, command: ChangeTopics) -> MirrorChange:
    return change_of(command, preview_of(client, command))


def preview_of(client: Client, command: ChangeTopics | DeleteMirror) -> Outcome:
    return send_command(client, msgspec.structs.replace(command, dry_run=True), Outcome)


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


def plan_skip(client: Client, command: SkipRecords) -> MirrorChange:
    place = f"{command.topic}-{command.partition}"
    statuses = [
        partition
        for topic in _outgoing_topics(client, command.name)
        for partition in topic.partitions
        if (topic.name, partition.partition) == (command.topic, command.partition)
    ]
    if not statuses:
        raise ClientError(f"{command.name} does not send {place}")
    if command.offset >= max(statuses[0].end_offset, statuses[0].source_end_offset):
        raise ClientError(f"{place} has no record at offset {command.offset}")
    loss = f"The target never gets the records of {place} up to offset {command.offset} that it refuses."
    losses = [loss] if statuses[0].end_offset <= command.offset else []
    return MirrorChange(title=f"Let {command.name} skip records of {place}", losses=losses, command=command)


def plan_acceptance(client: Client, name: str) -> MirrorChange:
    """The records are lost already. Only the health warning ends."""
    topics = _outgoing_topics(client, name)
    count = sum(partition.unaccepted_records for topic in topics for partition in topic.partitions)
    title = f"End the warning about {count_text(count, 'lost record')} of {name}"
    return MirrorChange(title=title, command=AcceptLoss(name))


def _outgoing_topics(client: Client, name: str) -> Sequence[TopicStatus]:
    status = describe_mirror(client, name)
    require_outgoing(status)
    return status.topics


def plan_deletion(client: Client, name: str) -> MirrorChange:
    """An outgoing mirror loses the records that it has not sent."""
    preview = preview_of(client, DeleteMirror(name))
    return MirrorChange(
        title=f"Delete the mirror {name}", losses=preview.messages, command=DeleteMirror(name), topics=preview.topics
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class MirrorDeclaration(Plan):
    """Gives a mirror the settings of a set-up file. `difference` is what that would change."""

    command: DeclareMirror
    difference: Declared = field(default_factory=Declared)

    def apply(self, client: Client, report: Report = SILENT) -> Result[Declared]:
        return Result(send_command(client, self.command, Declared))


def plan_declaration(client: Client, command: DeclareMirror) -> MirrorDeclaration:
    difference = send_command(client, msgspec.structs.replace(command, dry_run=True), Declared)
    return MirrorDeclaration(title=f"Declare the mirror {command.name}", command=command, difference=difference)
