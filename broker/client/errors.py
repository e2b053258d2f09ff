"""Errors of the client. Their messages are shown to users."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from millstream.protocol import ErrorCode, KafkaError


class ClientError(Exception):
    """What was asked for cannot be done. The message says why."""


class InvalidArgument(ClientError):
    """What the user has typed is wrong for every cluster, so a retry cannot help."""


class UnclearKey(ClientError):
    """The key of a record may or may not be one that a user has typed. The message continues "The key"."""


class InvalidRecord(ClientError):
    """A record cannot be written as it was given."""


class UnknownTopic(ClientError):
    """The topic does not exist."""


class LoginRefused(ClientError):
    """The login has failed. `code` is the error in the broker's last response."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


class HandshakeCut(ClientError):
    """The connection ended during the TLS handshake. The link may be down, or the listener may have no TLS."""


class HandshakeRefused(ClientError):
    """The server has answered the TLS handshake, but its certificate is not trusted, or it refuses this client."""


class Unreachable(ClientError):
    """The connection was lost before the response arrived. A retry may succeed."""


class NoBroker(Unreachable):
    """Nothing listens at the address."""


class TimedOut(Unreachable):
    """The broker did not respond within the timeout. It is not retried: the retry would wait just as long."""


class CommitInterrupted(ClientError):
    """The connection was lost during the commit of a transaction, which may have happened or not.

    Unlike `Unreachable`, it is not retried: the lost request could still commit a part of the next transaction."""


def check(error_code: int, message: str | None, *, about: str) -> None:
    """Raise KafkaError unless `error_code` is NONE.

    `about` names the subject, for example "topic orders". `message` is the broker's error message.
    """
    if error_code != ErrorCode.NONE:
        raise error_of(error_code, message, about=about)


def error_of(error_code: int, message: str | None, *, about: str) -> KafkaError:
    """The error that `check` raises."""
    text = message or about
    # Prefix the message with `about`, unless the broker's message already begins with it.
    return KafkaError(ErrorCode(error_code), text if text.startswith(about) else f"{about}: {text}")


@contextmanager
def ignoring(*codes: ErrorCode) -> Iterator[None]:
    """Suppress a KafkaError with one of these codes."""
    try:
        yield
    except KafkaError as error:
        if error.code not in codes:
            raise


def check_all(results: Sequence[tuple[int, str | None, str]]) -> None:
    """`check` each (error code, message, about) of a request whose changes the broker makes one by one.

    The first error is raised. It says how many of the other changes were made."""
    failed = [error_of(error_code, message, about=about) for error_code, message, about in results if error_code]
    if failed:
        made, first = len(results) - len(failed), failed[0]
        rest = f"The broker has made {made} of the {len(results)} changes"
        raise KafkaError(first.code, f"{first.message.removesuffix('.')}. {rest}") if made else first
