"""Copies access control lists. An entry that is deleted at the source is deleted here, too.

One answer can be wrong: a broker of the source that has just started may have older entries, or none. So an entry is
deleted when the source has lacked it for some time (`absences.py`).

Entries on which the clients of a promoted topic depend are neither created nor deleted any more. When all topics are
promoted, that holds for all entries.

If copies have a prefix, entries for topics have it, too.

Only entries that an earlier refresh saw at the source are deleted. A node that has just taken over the mirror has no
such list, and cannot tell a revoked entry from one that was created here. So it reports the entries that it could
have copied and that the source lacks, and keeps them. These can be this cluster's own entries, so the report must not
affect the cluster's health or an exit code."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from millstream.broker.client.acls import EVERYTHING, create_acls, delete_acls, describe_entries, only
from millstream.broker.client.client import Client
from millstream.broker.extensions.mirrors.sync.acl_rules import (
    acls_of_topics,
    names_topic,
    possible_copies,
    wanted_acls,
)
from millstream.broker.extensions.mirrors.sync.context import MirrorRun
from millstream.broker.extensions.mirrors.sync.remarks import name_first
from millstream.broker.extensions.mirrors.sync.steps import on_both
from millstream.broker.metadata import MirrorState, StateKind
from millstream.broker.security import Acl, AclEffect
from millstream.protocol import ErrorCode, KafkaError

ACLS_PER_REQUEST = 500
# How many leftover ACLs the status names. It counts the others, because a cluster can have thousands of its own.
LEFTOVERS_NAMED_MAX = 20


async def sync_acls(run: MirrorRun) -> None:
    await on_both(run, partial(_copy_acls, run))


def _copy_acls(run: MirrorRun, source: Client, own: Client) -> None:
    try:
        entries = describe_entries(source, EVERYTHING)
    except KafkaError as error:
        if error.code is ErrorCode.SECURITY_DISABLED:
            return  # a source without an authorizer has no ACLs to copy
        raise
    there = wanted_acls(run.settings, entries, run.skip)
    here = set(run.image.acls)
    released = _released(run, source, there | here)
    if names := sorted(map(str, released - here)):
        why = "after a promotion, this entry no longer follows the source. To add it: millstream acls create"
        run.skip("acl", name_first(names, "entries"), why)
    there, here = there - released, here - released
    missing, absent = there - here, run.source.acls - there - released
    gone = run.source.absent_acls.gone(absent, run.settings.mirror_metadata_refresh_interval_ms)
    revoked = gone.intersection(here)
    if missing and run.services.authorizer is None:
        run.skip("acl", f"{len(missing)} entries", "this cluster has no authorizer (authorizer.class.name)")
        return
    # Restrict access before widening it. Then nobody ever has more permissions here than at the source, even if a step
    # fails.
    _delete(own, [acl for acl in revoked if acl.effect is AclEffect.ALLOW])
    _create(own, [acl for acl in missing if acl.effect is AclEffect.DENY])
    _create(own, [acl for acl in missing if acl.effect is AclEffect.ALLOW])
    _delete(own, [acl for acl in revoked if acl.effect is AclEffect.DENY])
    run.source.acls = frozenset(there) | (absent - gone)
    _report_leftovers(run, possible_copies(run.settings, here - there - revoked))


def _released(run: MirrorRun, source: Client, acls: set[Acl]) -> set[Acl]:
    """The entries among `acls` that no longer follow the source."""
    promoted = run.promoted_names()
    if not acls or (promoted and not run.topics(StateKind.ACLS)):
        return acls
    return acls_of_topics(acls, promoted | _promoted_by_any_mirror(run, source))


def _promoted_by_any_mirror(run: MirrorRun, source: Client) -> set[str]:
    """A mirror also copies the entries of topics that it does not copy, and another mirror may have promoted those.

    If that mirror was deleted, only the topic id shows that a topic has come from the source."""
    originals = source.retry(lambda: source.metadata(None)).topics
    image, found = run.image, set()
    for original in originals:
        if topic := image.topics_by_name.get(run.settings.target_name(original.name or "")):
            mirrored = image.mirror_topics.get(topic.topic_id)
            if MirrorState(mirrored.state).is_promoted if mirrored else topic.topic_id == original.topic_id:
                found.add(topic.name)
    return found


def _create(own: Client, acls: Sequence[Acl]) -> None:
    for start in range(0, len(acls), ACLS_PER_REQUEST):
        create_acls(own, acls[start : start + ACLS_PER_REQUEST])


def _delete(own: Client, acls: Sequence[Acl]) -> None:
    for start in range(0, len(acls), ACLS_PER_REQUEST):
        delete_acls(own, [only(acl) for acl in acls[start : start + ACLS_PER_REQUEST]])


def _report_leftovers(run: MirrorRun, acls: Sequence[Acl]) -> None:
    """Report ACLs that the source lacks. Those that allow access to a copied topic come first."""
    topics = set(run.topics(StateKind.ACLS))
    names = [f"of {acl}" for acl in sorted(acls, key=lambda acl: (not _admits(acl, topics), acl))]
    if rest := names[LEFTOVERS_NAMED_MAX - 1 :]:
        names[LEFTOVERS_NAMED_MAX - 1 :] = [name_first(rest, "ACLs")]
    for name in names:
        run.skip(
            "revocation",
            name,
            "the source does not have this ACL. If it was revoked there, delete it here (millstream acls delete). If "
            "it was created here or by another mirror, leave it",
        )


def _admits(acl: Acl, topics: set[str]) -> bool:
    return acl.effect is AclEffect.ALLOW and names_topic(acl, topics)
