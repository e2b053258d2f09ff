"""Requests for users that log in with SCRAM."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from millstream.broker.client.client import Client, parse_addresses
from millstream.broker.client.connection import Connection, open_socket
from millstream.broker.client.errors import LoginRefused, check
from millstream.broker.security import SALT_BYTES, SCRAM_MECHANISMS, salt_password
from millstream.broker.security.client import login_with
from millstream.protocol import ErrorCode
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import DescribeLoginsRequest, DescribeLoginsResponse
from millstream.protocol.messages.scram import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
    UserName,
)

ITERATIONS_DEFAULT = 4096
_NAMES = {number: name for name, number in SCRAM_MECHANISMS.items()}


@dataclass(frozen=True, slots=True)
class Credential:
    mechanism: str
    iterations: int
    password: str = field(repr=False)


def describe_users(client: Client, users: Sequence[str] | None = None) -> dict[str, dict[str, int]]:
    """The SCRAM iteration count of each user, by mechanism. Sorted by user.

    Without `users`, all are described. Raises KafkaError for an unknown user."""
    request = DescribeUserScramCredentialsRequest(users=[UserName(name=name) for name in users] if users else None)
    response = client.send_to_any(request, DescribeUserScramCredentialsResponse)
    check(response.error_code, response.error_message, about="users")
    found = {}
    for result in sorted(response.results, key=lambda result: result.user):
        check(result.error_code, result.error_message, about=f"user {result.user}")
        found[result.user] = {_NAMES[info.mechanism]: info.iterations for info in result.credential_infos}
    return found


def describe_logins(broker: Connection) -> DescribeLoginsResponse | None:
    """Who else can log in to this broker. None if it lacks the request, as Apache Kafka does."""
    if PrivateApiKey.DESCRIBE_LOGINS not in broker.api_versions:
        return None
    response = broker.send(DescribeLoginsRequest(), DescribeLoginsResponse)
    check(response.error_code, response.error_message, about="logins")
    return response


def alter_user(client: Client, user: str, *, set: Sequence[Credential] = (), delete: Sequence[str] = ()) -> None:
    """Set and delete SCRAM credentials of a user.

    `delete` has the mechanisms to remove. Apache Kafka refuses several changes of one user in a request, so they are
    then sent one by one."""
    mechanisms = [*(each.mechanism for each in set), *delete]
    request = AlterUserScramCredentialsRequest(
        deletions=[ScramCredentialDeletion(name=user, mechanism=SCRAM_MECHANISMS[each]) for each in delete],
        upsertions=[_upsertion(user, each) for each in set],
    )
    result = client.send_to_any(request, AlterUserScramCredentialsResponse).results[0]
    if result.error_code == ErrorCode.DUPLICATE_RESOURCE and 1 < len(mechanisms) == len({*mechanisms}):
        for credential in set:
            alter_user(client, user, set=[credential])
        for mechanism in delete:
            alter_user(client, user, delete=[mechanism])
    else:
        check(result.error_code, result.error_message, about=f"user {user}")


def _upsertion(user: str, credential: Credential) -> ScramCredentialUpsertion:
    salt = secrets.token_bytes(SALT_BYTES)
    return ScramCredentialUpsertion(
        name=user,
        mechanism=SCRAM_MECHANISMS[credential.mechanism],
        iterations=credential.iterations,
        salt=salt,
        salted_password=salt_password(credential.mechanism, credential.password, salt, credential.iterations),
    )


def is_password(client: Client, mechanism: str, user: str, password: str) -> bool | None:
    """Check a password by logging in with it at the listener that the client uses.

    Returns None if the password cannot be checked, because the listener does not offer this mechanism."""
    bootstrap = client.bootstrap
    if bootstrap.security is None or mechanism not in client.retry(client.any).sasl_mechanisms:
        return None
    security = replace(bootstrap.security, new_login=login_with(mechanism, user, password))

    def log_in() -> None:
        [address] = parse_addresses(client.any().address)
        open_socket(address, bootstrap.timeout_s, security, client_id=bootstrap.client_id).close()

    try:
        client.retry(log_in)
    except LoginRefused as error:
        return False if error.code == ErrorCode.SASL_AUTHENTICATION_FAILED else None
    return True
