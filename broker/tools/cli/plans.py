"""How commands show the plan of an operation, and obtain its consent."""

from __future__ import annotations

import sys
from itertools import chain

from millstream.broker.client.errors import ClientError
from millstream.broker.operations.plan import Consent, Plan, Report
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import confirm
from millstream.broker.tools.cli.output import say, show_json, warn

REPORT = Report(say=say, warn=warn)


def obtain_consent(*plans: Plan, yes: bool, option: str = "--yes") -> None:
    """Show the plans, and raise ClientError unless they get the highest consent that one of them needs.

    `yes` says whether `option` was given. An acceptance is also read from the standard input of a script. A plan that
    needs no consent shows only its notes. Kafka's tools put no question, because Apache Kafka's do not."""
    strictest = max(plans, key=lambda plan: plan.consent, default=None)
    if strictest is None or (current_tool() and strictest.consent is not Consent.ACCEPTANCE):
        return
    sentences = [plan.sentences if plan.consent is not Consent.NONE else plan.notes for plan in plans]
    say(*dict.fromkeys(chain.from_iterable(sentences)))
    if yes or strictest.consent is Consent.NONE:
        return
    if strictest.consent is Consent.QUESTION:
        if sys.stdin.isatty() and sys.stderr.isatty():
            confirm("yes", otherwise="nothing was changed")
    elif strictest.phrase:
        confirm(strictest.phrase, otherwise="nothing was changed")
    else:
        raise ClientError(f"nothing was changed. To accept that loss, add {option}")


def show_dry_run(*plans: Plan, as_json: bool = False) -> None:
    """The dry run of a command that has no table of its own for it."""
    if as_json:
        show_json({"executed": False, "plans": [_row(plan) for plan in plans]})
        return
    for plan in plans:
        say(f"{plan.title}.", *plan.sentences)
    say("This was a dry run, so nothing was changed.")


def _row(plan: Plan) -> dict[str, object]:
    sentences = {"losses": list(plan.losses), "counts": list(plan.counts), "notes": list(plan.notes)}
    return {"title": plan.title, **sentences, "consent": plan.consent.name.lower()}
