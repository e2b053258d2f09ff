"""How commands show the plan of an operation, and have its losses accepted."""

from __future__ import annotations

import sys

from millstream.broker.operations.plan import Plan
from millstream.broker.tools.cli.options import confirm
from millstream.broker.tools.cli.output import say


def say_effect(plan: Plan) -> None:
    say(*plan.losses, *plan.counts, *plan.notes)


def ask_at_terminal(plan: Plan, *, yes: bool) -> None:
    """For a command line that names the change itself. A person is asked, and a script only gets the sentences."""
    say_effect(plan)
    if plan.losses and not yes and sys.stdin.isatty() and sys.stderr.isatty():
        confirm("yes", otherwise="nothing was changed")


def ask_always(plan: Plan, words: str, *, yes: bool) -> None:
    """For a command whose purpose is a loss. A script needs `yes`, or the `words` on its standard input."""
    say_effect(plan)
    if plan.losses and not yes:
        confirm(words, otherwise="nothing was changed")
