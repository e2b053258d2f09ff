"""What a cluster for tests needs to apply a set-up file that was written for production.

| the file has | the cluster gets |
|---|---|
| a password variable that is not set | a random password in that variable |
| schemas | the schema registry |
| ACLs | the authorizer, TLS and logins, unless the settings have `authorizer.class.name` or `listeners` |

The setting `test.replicas.max` fits the topics to the nodes.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from millstream.broker.config.node_settings import SETUP_FILE
from millstream.broker.config.security_settings import STANDARD_AUTHORIZER

AUTHORIZER = "authorizer.class.name"
PASSWORD_BYTES = 15


@dataclass(frozen=True, slots=True)
class SetupNeeds:
    """`settings` are defaults for the nodes, and `variables` the passwords that the environment lacks.

    `users` has the password and a SCRAM mechanism of each declared user. `other_users` occur only in ACLs."""

    settings: Mapping[str, str] = field(default_factory=dict)
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    users: Mapping[str, tuple[str, str]] = field(default_factory=dict, repr=False)
    other_users: frozenset[str] = frozenset()

    @property
    def has_logins(self) -> bool:
        return AUTHORIZER in self.settings


def setup_needs(settings: Mapping[str, str]) -> SetupNeeds:
    """The needs of the set-up file that `settings` name, if any. Raises SetupError."""
    if not settings.get(SETUP_FILE):
        return SetupNeeds()
    from millstream.broker.setup import read_setup

    environment = _WithRandomPasswords()
    setup = read_setup(settings[SETUP_FILE], environment, with_mirrors=False)
    needed = {"schema.registry.enable": "true"} if setup.schemas else {}
    if setup.acls and settings.keys().isdisjoint({AUTHORIZER, "listeners"}):
        needed[AUTHORIZER] = STANDARD_AUTHORIZER
    users = {name: (user.password, max(user.mechanisms)) for name, user in setup.users.items()}
    named = {acl.principal.removeprefix("User:") for acl in setup.acls if acl.principal.startswith("User:")}
    return SetupNeeds(needed, environment.added, users, frozenset(named - {*users, "*", "ANONYMOUS"}))


def random_password() -> str:
    return secrets.token_urlsafe(PASSWORD_BYTES)


class _WithRandomPasswords(Mapping[str, str]):
    """The environment, with a random password in each variable that is missing or empty."""

    def __init__(self) -> None:
        self.added: dict[str, str] = {}

    def __getitem__(self, name: str) -> str:
        return os.environ.get(name) or self.added.setdefault(name, random_password())

    def __iter__(self) -> Iterator[str]:
        return iter(os.environ)

    def __len__(self) -> int:
        return len(os.environ)
