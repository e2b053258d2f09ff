"""The plan for quotas, users and ACLs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from millstream.broker.client.acls import EVERYTHING, describe_entries, only, row_of
from millstream.broker.client.client import Client
from millstream.broker.client.quotas import Entity, comparable, describe_quotas, entity_name
from millstream.broker.client.users import ITERATIONS_DEFAULT, Credential, describe_users
from millstream.broker.operations.access import AccessChange, plan_access, with_effects
from millstream.broker.operations.administrators import LastAdministrator
from millstream.broker.security import Acl, AclFilter, PatternType, word_of
from millstream.broker.setup.description import Place, Quota, Setup, SetupError, User
from millstream.broker.setup.plan import Change, SetupPlan, Step, refused_at

ACLS_PER_REQUEST = 1000

# (mechanism, user, password) -> whether the user has this password. None if that cannot be tested.
PasswordCheck = Callable[[str, str, str], bool | None]


def plan_quotas(plan: SetupPlan, client: Client, quotas: Mapping[Entity, Quota]) -> None:
    present = {comparable(entity): values for entity, values in describe_quotas(client).items()} if quotas else {}
    for entity, quota in quotas.items():
        values = present.get(comparable(entity), {})
        different = {key: value for key, value in quota.values.items() if values.get(key) != value}
        if not different:
            continue
        wish = AccessChange(quotas={entity: different})
        with refused_at(quota.place):
            wish.validate_quotas(client)
        details = [
            f"{key}={value:.16g}" + (f" (was {values[key]:.16g})" if key in values else "")
            for key, value in different.items()
        ]
        change = Change("alter" if values else "create", "quota", entity_name(entity), ", ".join(details))
        plan.add(change, partial(wish.apply, client))


def plan_users(plan: SetupPlan, client: Client, users: Mapping[str, User], matches: PasswordCheck) -> None:
    """Plan the changes of users.

    A stored password cannot be read, so `matches` tests the wanted one. If no test is possible, the password is set
    anyway."""
    present = describe_users(client) if users else {}
    untested = []
    for name, user in users.items():
        iterations = present.get(name, {})
        logins = {each: matches(each, name, user.password) for each in user.mechanisms if each in iterations}
        different = [each for each in user.mechanisms if False in logins.values() or each not in iterations]
        # Change the mechanisms with a wrong password last. If this run stops halfway, the next run then still finds a
        # wrong password, and changes all mechanisms again.
        mechanisms = sorted(different, key=lambda each: logins.get(each) is False)
        if set(logins.values()) == {None}:
            untested.append(name)
            mechanisms = list(user.mechanisms)
        if mechanisms:
            credentials = [
                Credential(each, iterations.get(each, ITERATIONS_DEFAULT), user.password) for each in mechanisms
            ]
            change = Change("alter" if iterations else "create", "user", name, f"password for {', '.join(mechanisms)}")
            make = partial(AccessChange(passwords={name: credentials}).apply, client)
            plan.steps.append(Step(change, make, bool(different)))
    if untested:
        plan.notes.append(
            f"The password of {', '.join(untested)} cannot be compared without a login with SCRAM, so `apply` sets it "
            "each time"
        )


def plan_acls(plan: SetupPlan, client: Client, acls: Mapping[Acl, Place]) -> None:
    """Plan the creation of missing ACLs.

    They are sent in as few requests as possible, because the first ACLs may revoke this client's permission to create
    more."""
    if not acls:
        return
    with refused_at(next(iter(acls.values()))):
        present = set(describe_entries(client, EVERYTHING))
    missing = [acl for acl in acls if only(acl) not in present]
    for start in range(0, len(missing), ACLS_PER_REQUEST):
        first, *others = together = missing[start : start + ACLS_PER_REQUEST]
        plan.add(acl_change("create", first), partial(AccessChange(created_acls=together).apply, client))
        for acl in others:
            plan.add(acl_change("create", acl), lambda: True)


def check_administrators(client: Client, setup: Setup, pruned: Sequence[AclFilter] = ()) -> Sequence[str]:
    """Returns warnings. Raises SetupError if nobody could change users and ACLs after the set-up."""
    passwords = {
        name: [Credential(each, ITERATIONS_DEFAULT, user.password) for each in user.mechanisms]
        for name, user in setup.users.items()
    }
    change = AccessChange(passwords=passwords, created_acls=list(setup.acls), deleted_acls=pruned)
    try:
        return plan_access(client, change, checks_acls=False, checks_users=False).losses  # the reader checks names
    except LastAdministrator as error:
        [place, *_] = (*setup.acls.values(), *(user.place for user in setup.users.values()))
        raise SetupError(Place(place.source), f"{error}, or allow a user `alter` on the cluster in the file") from None


def permission_losses(client: Client, setup: Setup, pruned: Sequence[AclFilter]) -> Sequence[str]:
    """Who loses which permission by the ACLs of the set-up, and by the deletion of the `pruned` ones."""
    return with_effects(client, AccessChange(created_acls=list(setup.acls), deleted_acls=pruned), client.user).losses


def acl_change(action: str, entry: Acl | AclFilter) -> Change:
    acl = row_of(entry)
    prefix = "with the prefix " if acl["pattern"] == word_of(PatternType.PREFIXED) else ""
    host = "" if acl["host"] == "*" else f" from {acl['host']}"
    detail = f"{acl['permission']} {acl['operation']} on {acl['resource']} {prefix}{acl['name']}{host}"
    return Change(action, "acl", acl["principal"], detail)
