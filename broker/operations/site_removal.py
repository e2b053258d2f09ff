"""Removes a closed site from its centre: its table, its ACLs, and its user with that user's quotas.

The site's records stay, because they are in the topics of all sites.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from millstream.broker.client.acls import EVERYTHING, describe_entries, only
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.quotas import describe_quotas
from millstream.broker.client.sites import SITE_TOPIC, Site, SiteState, list_sites
from millstream.broker.client.topics import delete_topic
from millstream.broker.client.users import describe_users
from millstream.broker.operations.access import AccessChange, plan_access, with_effects
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.security import Acl, AclEffect, PatternType, Resource
from millstream.broker.text.printing import count_text
from millstream.protocol import ErrorCode

# The beginning of the transactional ids of a site.
TRANSACTIONAL_PREFIX = "millstream-mirror-{}-"


@dataclass(frozen=True, slots=True, kw_only=True)
class SiteRemoval(Plan):
    """`may_have_records`: nothing shows that the site has stopped, and that it had sent everything."""

    site: str
    access: AccessChange
    has_table: bool
    may_have_records: bool

    @property
    def consent(self) -> Consent:
        return Consent.ACCEPTANCE if self.may_have_records else Consent.QUESTION

    @property
    def phrase(self) -> str:
        return self.site

    @property
    def name(self) -> str:
        return self.site

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        """The table goes last. A site that could still log in would create it again, and repeat its records."""
        self.access.apply(client)
        if self.has_table:
            delete_topic(client, SITE_TOPIC.format(self.site))
        return Result(None)


def plan_site_removal(client: Client, name: str) -> SiteRemoval:
    """Raises ClientError if the cluster knows nothing of such a site, or KafkaError."""
    sites = {site.name: site for site in list_sites(client)}
    table, principal = SITE_TOPIC.format(name), f"User:{name}"
    allowed = _allowing_acls(client)
    acls = {acl for acl in allowed if _is_only_for(acl, name)}
    if name not in sites and not acls:
        raise ClientError(f"there is no site {name}. `millstream mirrors list` shows the sites")
    of_user = [acl for acl in allowed if acl.principal == principal]
    other_tables = [SITE_TOPIC.format(other) for other in sites if other != name]
    # Only its name and its access to the table together show that a user belongs to this site.
    is_own_user = _admits(of_user, [table]) and not _admits(of_user, other_tables)
    access = AccessChange(deleted_acls=list(map(only, sorted(acls))))
    if is_own_user:
        access = _without_user(client, name, acls.union(of_user))
    access = with_effects(client, plan_access(client, access), client.user)
    kept = sorted({acl.principal for acl in acls} - ({principal} if is_own_user else set()))
    doubts = _doubts(sites[name]) if name in sites else []
    return SiteRemoval(
        title=f"Remove the site {name}",
        losses=[_deleted_sentence(name, access, has_table=name in sites), *doubts, *access.losses],
        counts=access.counts,
        notes=[
            *access.notes,
            "The records of the site stay. If it ever connects again, it sends all records that it still has again.",
            *(f"{other} stays with its other ACLs, because it may also serve others." for other in kept),
        ],
        site=name,
        access=access,
        has_table=name in sites,
        may_have_records=bool(doubts),
    )


def _allowing_acls(client: Client) -> list[Acl]:
    """An ACL that denies stays, because its removal could grant access."""
    with ignoring(ErrorCode.SECURITY_DISABLED):
        acls = (entry.only_match() for entry in describe_entries(client, EVERYTHING))
        return [acl for acl in acls if acl is not None and acl.effect is AclEffect.ALLOW]
    return []


def _is_only_for(acl: Acl, name: str) -> bool:
    return (acl.resource, acl.pattern, acl.name) in (
        (Resource.TOPIC, PatternType.LITERAL, SITE_TOPIC.format(name)),
        (Resource.TRANSACTIONAL_ID, PatternType.PREFIXED, TRANSACTIONAL_PREFIX.format(name)),
    )


def _admits(acls: Sequence[Acl], topics: Collection[str]) -> bool:
    return any(
        topic.startswith(acl.name) if acl.pattern is PatternType.PREFIXED else acl.name in (topic, "*")
        for acl in acls
        if acl.resource is Resource.TOPIC
        for topic in topics
    )


def _without_user(client: Client, user: str, acls: Collection[Acl]) -> AccessChange:
    mechanisms = list(describe_users(client).get(user, ()))
    quotas = describe_quotas(client, frozenset({("user", user)}))
    return AccessChange(
        deleted_mechanisms={user: mechanisms} if mechanisms else {},
        deleted_acls=list(map(only, sorted(acls))),
        quotas={entity: dict.fromkeys(values) for entity, values in quotas.items()},
    )


def _deleted_sentence(name: str, access: AccessChange, *, has_table: bool) -> str:
    parts = {
        f"the topic {SITE_TOPIC.format(name)}": has_table,
        f"the user {name}": bool(access.deleted_mechanisms),
        count_text(len(access.deleted_acls), "ACL"): bool(access.deleted_acls),
        "the user's quotas": bool(access.quotas),
    }
    return f"This deletes {', '.join(part for part, is_deleted in parts.items() if is_deleted)}."


def _doubts(site: Site) -> list[str]:
    """Why records of the site may be lost or repeated."""
    if site.report is None:
        return [f"{site.name} has sent no report, so it may still run, or have unsent records."]
    doubts = []
    if site.state is not SiteState.SILENT:
        doubts.append(f"{site.name} has reported within the last two minutes, so it may still run.")
    if site.report.backlog is None:
        doubts.append(f"At its last report, {site.name} did not know whether it had sent all records.")
    elif site.report.backlog:
        doubts.append(f"At its last report, {site.name} had not sent {count_text(site.report.backlog, 'record')}.")
    return doubts
