"""The differences between a set-up and a cluster, and the steps that remove them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TypeAlias

from millstream.broker.operations.plan import Consent, Plan
from millstream.broker.setup.description import Place, SetupError
from millstream.protocol import ErrorCode, KafkaError

# The errors that mean a mistake in the set-up file. Other errors come from the broker's state or missing permissions.
_MISTAKES = frozenset(
    {
        ErrorCode.INVALID_CONFIG,
        ErrorCode.INVALID_GROUP_ID,
        ErrorCode.INVALID_PARTITIONS,
        ErrorCode.INVALID_REPLICATION_FACTOR,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.POLICY_VIOLATION,
        ErrorCode.SECURITY_DISABLED,
    }
)


@dataclass(frozen=True, slots=True)
class Change:
    """One change to a cluster.

    `action` is create, alter, write or delete. `kind` is topic, group, schema, records, mirror, quota, user or acl."""

    action: str
    kind: str
    name: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.action} {self.kind} {self.name}" + (f": {self.detail}" if self.detail else "")


@dataclass(frozen=True, slots=True)
class HeldBack:
    """An entry of a topic that waits until the user accepts its loss. Without a `setting`, it is the partitions."""

    topic: str
    setting: str | None
    value: str

    @property
    def key(self) -> tuple[str, ...]:
        """As in `entries.py`."""
        if self.setting is None:
            return "topic", self.topic, "partitions"
        return "topic", self.topic, "setting", self.setting


@dataclass(frozen=True, slots=True)
class HeldMirrorSetting:
    """A setting of a mirror that stays as it is, because one of its entries is fixed since its creation.

    With a `former_name`, the mirror could not be renamed."""

    mirror: str
    setting: str
    value: str = field(repr=False)
    former_name: str = ""

    @property
    def key(self) -> tuple[str, ...]:
        return "mirror", self.mirror, "setting", self.setting


HeldEntry: TypeAlias = HeldBack | HeldMirrorSetting


@dataclass(slots=True)
class Outcome:
    """The result of planning or applying a set-up.

    `conflicts` name what the file asks for and no change can reach, such as fewer partitions.
    `held_back` are the entries among them that wait for a decision of the user.

    `notes` are for people, and mean no failure: for example that a password could not be compared.
    `warnings` are notes that need attention. `losses` say what the changes lose or put at risk."""

    changes: list[Change] = field(default_factory=list)
    conflicts: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    held_back: list[HeldEntry] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Step:
    """A change, and the function that makes it.

    `make` returns False if another node or command that applies the set-up has made the change first. Any other
    result means that it has made the change. A step that is no known difference is made once, and is not reported."""

    change: Change
    make: Callable[[], object]
    is_difference: bool = True


@dataclass(slots=True)
class SetupPlan:
    """The steps that apply a set-up. Making a plan changes nothing."""

    steps: list[Step] = field(default_factory=list)
    # The partitions that each topic has at least after the steps.
    partition_counts: dict[str, int] = field(default_factory=dict)
    conflicts: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    held_back: list[HeldEntry] = field(default_factory=list)
    losses: list[str] = field(default_factory=list)

    def add(self, change: Change, make: Callable[[], object]) -> None:
        self.steps.append(Step(change, make))


def obtain_consent(plan: SetupPlan, operation: Plan, about: str, *, is_accepted: bool = False) -> bool:
    """Whether a set-up may apply `operation`. If so, its sentences are added to `plan`, after `about`.

    Nobody can be asked, so a file goes on like a script."""
    if operation.consent is Consent.ACCEPTANCE and not is_accepted:
        return False
    if operation.consent is not Consent.NONE:
        plan.losses.append(" ".join([f"{about}:", *operation.losses, *operation.counts]))
    plan.notes += operation.notes
    return True


@contextmanager
def refused_at(place: Place) -> Iterator[None]:
    """If the broker refuses a request because of what it asks for, raise a SetupError for this place."""
    try:
        yield
    except KafkaError as error:
        if error.code not in _MISTAKES:
            raise
        raise SetupError(place, error.message or error.code.name, code=error.code) from None
