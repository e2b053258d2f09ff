"""What an operation would do, in sentences that every front end can show."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """Each operation has a subclass, which adds the facts for tables and JSON, and a method `apply(client)`.

    `title` names the change, such as "Delete the topic orders". `losses` say what is lost or at risk, and stay the same
    while clients write. Without any, nobody is asked. `counts` have the numbers, which may move. `notes` say what else
    matters, and what is not known: a number that cannot be counted is never shown as zero.

    A caller that shows nothing builds the subclass itself, without these sentences."""

    title: str = ""
    losses: Sequence[str] = ()
    counts: Sequence[str] = ()
    notes: Sequence[str] = ()
