"""The shape of every operation: a plan says what it would do and which consent it needs, and `apply` does it.

| consent | a person | a script or a set-up file |
|---|---|---|
| `NONE` | is not asked | goes on |
| `QUESTION` | is asked | gets the sentences, and goes on |
| `ACCEPTANCE` | is asked | stops, unless it accepts the loss explicitly |

Each front end has one function that shows any plan and obtains its consent: `obtain_consent` in `tools/cli/plans.py`,
in `extensions/console/confirmation.py` and in `setup/plan.py`. A dry run shows the plan, and does not apply it.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Generic, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError

Done = TypeVar("Done")


class Consent(IntEnum):
    """What must happen before a plan is applied. A higher one includes the lower ones."""

    NONE = 0
    QUESTION = 1
    ACCEPTANCE = 2


def _ignore(_: object) -> None:
    pass


@dataclass(frozen=True, slots=True)
class Report:
    """How `apply` reports while it runs. `advance` gets the number of parts that are done since its last call."""

    say: Callable[[str], None] = _ignore
    warn: Callable[[str], None] = _ignore
    advance: Callable[[int], None] = _ignore


SILENT = Report()


@dataclass(frozen=True, slots=True)
class Result(Generic[Done]):
    """What `apply` has done, and an error for each part that failed while other parts could succeed."""

    done: Done
    failures: Sequence[ClientError | KafkaError] = ()

    def require_complete(self) -> Done:
        """Raises the first failure."""
        for failure in self.failures:
            raise failure
        return self.done


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan(ABC):
    """Each operation has a subclass, which adds the facts for tables and JSON.

    `title` names the change, such as "Delete the topic orders". `losses` say what is lost or at risk, and stay the same
    while clients write. `counts` have the numbers, which may move. `notes` say what else matters, and what is not
    known: a number that cannot be counted is never shown as zero.

    A caller that shows nothing, such as one of Kafka's tools, builds the subclass itself. It then needs no permission
    beyond that of the change."""

    title: str = ""
    losses: Sequence[str] = ()
    counts: Sequence[str] = ()
    notes: Sequence[str] = ()

    @property
    def consent(self) -> Consent:
        return Consent.QUESTION if self.losses else Consent.NONE

    @property
    def phrase(self) -> str:
        """What a command has typed for an `ACCEPTANCE`. If it is empty, only an option accepts the loss."""
        return ""

    @property
    def name(self) -> str:
        """The name of what the plan destroys, which the console has typed. An `ACCEPTANCE` in the console needs one."""
        return ""

    @property
    def sentences(self) -> list[str]:
        return [*self.losses, *self.counts, *self.notes]

    @abstractmethod
    def apply(self, client: Client, report: Report = SILENT) -> Result[Any]:
        """Make the change, with all its later steps. Raises ClientError or KafkaError if it fails as a whole."""
