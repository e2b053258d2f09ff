"""What the commands of `millstream mirrors` show and do at a centre: its sites, and their removal."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.sites import NO_REPORTS, SILENT_ADVICE, Site, SiteState
from millstream.broker.tools.cli.options import DryRun, Json
from millstream.broker.tools.cli.output import say, show, show_json, show_rows

SITE_COLUMNS = {
    "name": "SITE",
    "state": "STATE",
    "last_contact": "LAST CONTACT",
    "release": "RELEASE",
    "backlog": "BACKLOG",
    "backlog_age_s": "AGE (S)",
    "lost_records": "LOST",
    "problem": "PROBLEM",
}


def site_row(site: Site) -> dict[str, object]:
    report = site.report
    return {
        "name": site.name,
        "is_site": True,
        "state": site.state.value,
        "cluster_id": site.cluster_id,
        "last_contact": _time_text(site.contact_ms),
        "last_contact_ms": site.contact_ms,
        "last_sent": _time_text(site.sent_ms),
        "last_sent_ms": site.sent_ms,
        "release": report and report.release,
        "backlog": report and report.backlog,
        "backlog_age_s": report and report.backlog_age_s,
        "lost_records": report and report.lost,
        "failing_mirrors": report and report.failing,
        "problem": next(iter(site.problems()), None),
    }


def _time_text(time_ms: int | None) -> str | None:
    return None if time_ms is None else datetime.fromtimestamp(time_ms // 1000, UTC).isoformat(" ")


def show_site(site: Site, *, as_json: bool) -> None:
    row = site_row(site)
    if as_json:
        show_json(row | {"problems": site.problems()})
        return
    show(f"{site.name} is a site (cluster {site.cluster_id or 'unknown'}) that merges into this cluster.")
    columns = {key: title for key, title in SITE_COLUMNS.items() if key not in ("name", "problem")}
    show_rows([row], columns=columns | {"last_sent": "LAST SENT"}, as_json=False)
    show(*(f"Problem: {problem}" for problem in site.problems()))
    if site.state is SiteState.SILENT:
        show(SILENT_ADVICE.format(site.name))
    elif site.state is SiteState.FAILING:
        show("At the site, `millstream mirrors list` and `status` say more.")
    elif site.report is None and site.contact_ms is not None:
        show(NO_REPORTS)


def remove_site(
    client: Client,
    name: Annotated[str, typer.Argument(metavar="SITE", help="Name of the site, as `mirrors list` shows it.")],
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask, even if the site may still have records.")] = False,
    dry_run: DryRun = False,
    as_json: Json = False,
) -> None:
    """At a centre: remove a closed site. Its records stay.

    This deletes the topic in which the site notes its progress, and the ACLs for it. If the site's user has the name of
    the site and serves no other one, that user is deleted too, with its ACLs and quotas.

    \b
    Example:
      millstream mirrors remove-site shop-17
    """
    from millstream.broker.operations.site_removal import plan_site_removal
    from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run

    plan = plan_site_removal(client, name)
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes)
    plan.apply(client, REPORT)
    if as_json:
        show_json({"site": name, "executed": True})
    else:
        say(f"Removed the site {name}.")
