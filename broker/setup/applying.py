"""Compares a set-up with a cluster, and makes the changes.

The whole plan is validated before its first step. After the last step, the cluster is compared again, until it shows
all changes. Several runs may work at the same time, and a run may stop anywhere: the next one does the rest.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.users import is_password
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.setup.access import PasswordCheck, plan_acls, plan_quotas, plan_users
from millstream.broker.setup.description import Setup
from millstream.broker.setup.entries import note_applied
from millstream.broker.setup.first_records import FirstRecords
from millstream.broker.setup.mirrors import plan_mirrors
from millstream.broker.setup.plan import Change, Outcome, SetupPlan, Step
from millstream.broker.setup.subjects import Subjects
from millstream.broker.setup.topics import plan_groups, plan_topics, wait_for_topics
from millstream.protocol import KafkaError

# The pause before the cluster is compared with the set-up again, while a broker does not show a change yet.
COMPARE_INTERVAL_S = 0.05


@dataclass(frozen=True, slots=True)
class Target:
    """The cluster that a set-up is for, and how its passwords are compared.

    Only with `checks_mirrors` does a result depend on the other clusters of mirrors. A node's start must not."""

    client: Client
    registry: RegistryClient | None
    matches: PasswordCheck
    checks_mirrors: bool = False

    @classmethod
    def of(cls, client: Client, setup: Setup, url: str | None) -> Target:
        """As a user's client reaches it. `url` is that of the schema registry."""
        timeout_s = client.bootstrap.timeout_s
        registry = RegistryClient(url, timeout_s=timeout_s, tls=client.tls) if url and setup.schemas else None
        return cls(client, registry, partial(is_password, client), checks_mirrors=True)


def plan_setup(setup: Setup, target: Target) -> Outcome:
    """What `apply_setup` would do. It raises the same errors, and changes nothing."""
    plan = _comparison(setup, target)()
    changes = [step.change for step in plan.steps if step.is_difference]
    return Outcome(changes, plan.conflicts, plan.notes, plan.warnings, plan.held_back, plan.losses)


def apply_setup(setup: Setup, target: Target, on_change: Callable[[Change], None] = lambda change: None) -> Outcome:
    """`make_changes` for a user's file, which the cluster then notes as applied."""
    outcome = make_changes(setup, target, on_change)
    try:
        note_applied(target.client, setup, without={entry.key for entry in outcome.held_back})
    except (ClientError, KafkaError) as error:  # the file may have changed this client's own password
        outcome.warnings.append(f"A broker that starts with this file may apply these changes again: {error}")
    return outcome


def make_changes(setup: Setup, target: Target, on_change: Callable[[Change], None] = lambda change: None) -> Outcome:
    """Make the cluster as `setup` describes it. Blocks until clients can use the result. Deletes no topic.

    Raises SetupError for a mistake in the set-up, and ClientError or KafkaError if the cluster fails."""
    client, compare = target.client, _comparison(setup, target)
    plan = compare()
    outcome = Outcome(notes=plan.notes, warnings=plan.warnings, losses=plan.losses)
    tried: set[Change] = set()

    def make(steps: list[Step]) -> None:
        for step in steps:
            tried.add(_purpose(step.change))
            if step.make() is not False and step.is_difference:
                outcome.changes.append(step.change)
                on_change(step.change)

    deadline = 0.0
    while steps := [step for step in plan.steps if step.is_difference or _purpose(step.change) not in tried]:
        if new := [step for step in steps if _purpose(step.change) not in tried]:
            for_topics = [step for step in new if step.change.kind == "topic"]
            make(for_topics)
            wait_for_topics(client, {step.change.name: plan.partition_counts[step.change.name] for step in for_topics})
            make([step for step in new if step.change.kind != "topic"])
            deadline = monotonic_s() + client.bootstrap.timeout_s
        elif monotonic_s() > deadline:
            raise ClientError(f"the cluster accepted a change, but does not show it: {steps[0].change}")
        else:
            time.sleep(COMPARE_INTERVAL_S)
        plan = compare()
    outcome.conflicts = plan.conflicts
    outcome.held_back = plan.held_back
    return outcome


def write_records_again(
    setup: Setup, emptied: Collection[str], client: Client, registry: RegistryClient | None
) -> None:
    """Write the first records of the `emptied` topics once more. The set-up's schemas must be registered."""
    topics = {
        name: replace(topic, partitions=None, replicas=None, settings={})
        for name, topic in setup.topics.items()
        if topic.records is not None and name in emptied
    }
    if topics:
        subjects = Subjects(setup.schemas, registry)
        subjects.plan(SetupPlan())  # finds their ids
        records = FirstRecords(client, subjects)
        states, plan = plan_topics(SetupPlan(), client, topics), SetupPlan()
        states |= plan_topics(plan, client, records.without_retention(topics, states))
        for step in plan.steps:
            step.make()
        for name, state in states.items():
            records.write_again(topics[name], state)


def _purpose(change: Change) -> Change:
    """A key that identifies a change across comparisons, so that it is not made twice.

    All changes of one user have the same key, because their details vary while a broker shows only some of the user's
    new SCRAM mechanisms."""
    return Change("alter", change.kind, change.name) if change.kind == "user" else change


def _comparison(setup: Setup, target: Target) -> Callable[[], SetupPlan]:
    client, subjects = target.client, Subjects(setup.schemas, target.registry)
    records, topics = FirstRecords(client, subjects), dict(setup.topics)

    def compare() -> SetupPlan:
        # Quotas, users and ACLs come last, because they can slow this client down or lock it out.
        plan = SetupPlan()
        states = plan_topics(plan, client, topics)
        plan_groups(plan, client, setup.groups, setup.topics)
        subjects.plan(plan)
        if changed := records.without_retention(topics, states):
            topics.update(changed)
            return compare()
        for topic in topics.values():
            records.plan(plan, topic, states[topic.name])
        plan_mirrors(plan, client, setup.mirrors, checks_now=target.checks_mirrors)
        plan_quotas(plan, client, setup.quotas)
        plan_users(plan, client, setup.users, target.matches)
        plan_acls(plan, client, setup.acls)
        return plan

    return compare
