"""The commands that manage mirrors. They are sent as JSON in the private API Mirrors.

`client/mirrors.py` sends them, and has their results.
"""

from __future__ import annotations

import msgspec


class CreateMirror(msgspec.Struct, tag="create"):
    """Create a mirror that copies the topics that `settings` select.

    With `existing`, it also copies into topics that already exist here. Their records that the source does not have are
    deleted."""

    name: str
    settings: dict[str, str]
    existing: bool = False

    def __repr__(self) -> str:  # leaves out the settings, which can contain passwords
        return f"CreateMirror({self.name!r})"


class PlanMirror(CreateMirror, tag="plan"):
    """Ask what `CreateMirror` would do."""


class AlterMirror(msgspec.Struct, tag="alter"):
    """Change settings. None resets one to its default."""

    name: str
    settings: dict[str, str | None]

    def __repr__(self) -> str:  # leaves out the settings, which can contain passwords
        return f"AlterMirror({self.name!r})"


class PlanAlteration(AlterMirror, tag="plan-alter"):
    """Ask whether `AlterMirror` would succeed."""


class DeclareMirror(msgspec.Struct, tag="declare"):
    """Create a mirror of a set-up file, or give it these settings. Its other settings stay. The result is `Declared`.

    It needs neither an answer of the other cluster nor a topic to copy. Without `checks_now`, that cluster is not even
    asked, and the mirror's status reports what is wrong there.

    `declared` names the mirrors of the file. A new merging mirror takes the place of one that is not among them, and
    merges the same topics into the same centre."""

    name: str
    settings: dict[str, str]
    checks_now: bool
    dry_run: bool = False
    declared: list[str] | None = None

    def __repr__(self) -> str:  # leaves out the settings, which can contain passwords
        return f"DeclareMirror({self.name!r})"


class ChangeTopics(msgspec.Struct, tag="change"):
    """A command for the topics of a mirror.

    `action` is pause, resume, recover, promote or failover, or one of three for records that the source got after a
    promotion: `compare` reports them, `compare-briefly` does so with a timeout of a few seconds, and `copy-late`
    appends them to the promoted topics.

    `topics` is a regular expression. `dry_run` only returns what would happen. With `accept_loss`, `resume` may delete
    restored records, and `copy-late` may overwrite newer values."""

    name: str
    action: str
    topics: str = ".*"
    dry_run: bool = False
    accept_loss: bool = False


class SyncMirror(msgspec.Struct, tag="sync"):
    """Copy the mirror's groups and other metadata now, instead of at the next periodic refresh.

    `with_topics`: also look for new topics at the source, and report which records have not been copied yet."""

    name: str
    with_topics: bool = True


class CopySchemas(msgspec.Struct, tag="schemas"):
    """Copy the new schemas of all mirrors now. A node sends this when a client asks for a schema that is missing."""


class SkipRecords(msgspec.Struct, tag="skip"):
    """Let an outgoing mirror go on without the records up to `offset` that its target refuses."""

    name: str
    topic: str
    partition: int
    offset: int


class AcceptLoss(msgspec.Struct, tag="accept"):
    """End the health warning about the records that were deleted before an outgoing mirror had sent them."""

    name: str


class DeleteMirror(msgspec.Struct, tag="delete"):
    name: str
    dry_run: bool = False


class DescribeMirrors(msgspec.Struct, tag="describe"):
    """Ask for the status of the mirror `name`, or of all mirrors if `name` is empty.

    With `of_node`, the answer has only what the asked node knows itself. Nodes use this to ask each other.

    `skip` and `rows_max` select one page of each mirror's partitions: at most `rows_max`, after the first `skip`.
    Failed topics come first. With `topics`, a node lists only the partitions of those topics. With `rows_max` or
    `topics`, the answer also has `totals`."""

    name: str = ""
    of_node: bool = False
    skip: int = 0
    rows_max: int | None = None
    topics: list[str] | None = None


Command = (
    CreateMirror
    | PlanMirror
    | AlterMirror
    | PlanAlteration
    | DeclareMirror
    | ChangeTopics
    | SyncMirror
    | CopySchemas
    | SkipRecords
    | AcceptLoss
    | DeleteMirror
    | DescribeMirrors
)
