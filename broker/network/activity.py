"""What handlers note about the client of a connection: its topics, its group and its last error.

client_table.py collects it. An error keeps no message of its response, because that could quote a record, a setting,
or the name of a topic that the reader of the table may not see. The message about a batch that is too large
has only sizes, so it is kept.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, Protocol

from millstream.broker.security import Permission, QuotaKey, Resource
from millstream.broker.text.printing import without_middle
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, ApiKey, PrivateApiKey
from millstream.protocol.errors import ErrorCode

# Longer texts are shortened. Longer names of resources are left out, because ACLs need the whole name.
NAME_LENGTH_MAX = 255

# Healthy clients get these errors, and handle them by themselves. They are not noted.
_ROUTINE = frozenset(
    ErrorCode[name]
    for name in """NOT_LEADER_OR_FOLLOWER LEADER_NOT_AVAILABLE REPLICA_NOT_AVAILABLE FENCED_LEADER_EPOCH
    UNKNOWN_LEADER_EPOCH OFFSET_NOT_AVAILABLE NOT_CONTROLLER REBOOTSTRAP_REQUIRED ELECTION_NOT_NEEDED
    NOT_COORDINATOR COORDINATOR_NOT_AVAILABLE COORDINATOR_LOAD_IN_PROGRESS UNSTABLE_OFFSET_COMMIT
    MEMBER_ID_REQUIRED REBALANCE_IN_PROGRESS UNKNOWN_MEMBER_ID ILLEGAL_GENERATION STALE_MEMBER_EPOCH FENCED_MEMBER_EPOCH
    FETCH_SESSION_ID_NOT_FOUND INVALID_FETCH_SESSION_EPOCH FETCH_SESSION_TOPIC_ID_ERROR SHARE_SESSION_NOT_FOUND
    INVALID_SHARE_SESSION_EPOCH CONCURRENT_TRANSACTIONS DUPLICATE_SEQUENCE_NUMBER OPERATION_NOT_ATTEMPTED
    TOPIC_ALREADY_EXISTS THROTTLING_QUOTA_EXCEEDED UNKNOWN_SUBSCRIPTION_ID UNKNOWN_TOPIC_ID""".split()  # noqa: SIM905
)
# With these requests, a client tries what the broker supports, or which kind a group has.
_TRIALS = frozenset(
    [
        (ApiKey.API_VERSIONS, ErrorCode.UNSUPPORTED_VERSION),
        (ApiKey.CONSUMER_GROUP_DESCRIBE, ErrorCode.GROUP_ID_NOT_FOUND),
    ]
)
# Millstream's commands also try these requests for details, and succeed without them. They show their real errors.
_QUESTIONS = frozenset(
    key
    for key in (*ApiKey, *PrivateApiKey)
    if key.name.startswith("LIST_") or "DESCRIBE" in key.name or key is PrivateApiKey.MIRRORS
)
# This is how a command such as `apply` finds out whether a topic exists.
_MISSING_TOPIC = (ApiKey.METADATA, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
_TOO_LARGE = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
# The fields in which responses name what an error is about.
_SUBJECTS = {
    **dict.fromkeys(("name", "topic", "topic_name", "topic_id"), Resource.TOPIC),
    "group_id": Resource.GROUP,
    "transactional_id": Resource.TRANSACTIONAL_ID,
}

# A topic's name, as text or encoded, or its id.
Topic = str | bytes


class Fetching(Protocol):
    """A fetch session or a share session."""

    def found_topics(self) -> Iterable[Topic]: ...


class Failure(NamedTuple):
    """An error of a request, or the `reason` why the connection was closed. `at_ms` is monotonic."""

    at_ms: int
    api_key: int = -1
    code: int = 0
    resource: Resource | None = None
    name: Topic = ""
    reason: str = ""
    is_wrong_password: bool = False

    @property
    def text(self) -> str:
        """The description, without the resource."""
        if not self.code:
            return self.reason
        api = PrivateApiKey(self.api_key) if self.api_key >= FIRST_PRIVATE_KEY else ApiKey(self.api_key)
        text = f"{ErrorCode(self.code).name} in {api.name.title().replace('_', '')}"
        return f"{text}: {self.reason}" if self.reason else text


class Activity:
    """Only what exists goes into `written` and `read`, so a client cannot fill them."""

    __slots__ = (
        "_now_ms",
        "claimed_user",
        "failure",
        "fetching",
        "group",
        "is_command",
        "is_final",
        "quotas",
        "read",
        "written",
    )

    def __init__(self, now_ms: Callable[[], int] = lambda: 0) -> None:
        self._now_ms = now_ms
        self.written: set[Topic] = set()
        self.read: set[Topic] = set()
        # The session of the last fetch. Its quiet partitions are not read again, so they never get into `read`.
        self.fetching: Fetching | None = None
        self.group: str | None = None
        # The quotas that have throttled the client, with their limits.
        self.quotas: dict[QuotaKey, float] = {}
        # Whether the client is one of Millstream's commands.
        self.is_command = False
        self.failure: Failure | None = None
        # Whether the connection is being closed, and `failure` has all that is to be said about it.
        self.is_final = False
        # The existing user whose password was wrong.
        self.claimed_user: str | None = None

    def note_error(self, api_key: int, code: int, *owners: Any) -> None:
        """Note an error of a response. `owners` are the struct with the error and those around it, innermost first."""
        last = self.failure
        if code in _ROUTINE or (api_key, code) in _TRIALS:
            return
        reason = ""
        if api_key == ApiKey.PRODUCE and code in _TOO_LARGE:
            reason = without_middle(owners[0].error_message or "", NAME_LENGTH_MAX)
        elif last is not None and last.reason and (last.api_key, last.code) == (api_key, code):
            return  # `note_denial` has the details
        for owner in owners:
            for attribute, resource in _SUBJECTS.items():
                if name := getattr(owner, attribute, None):
                    self._note(api_key, code, resource, name, reason)
                    return
        self._note(api_key, code)

    def note_denial(self, api_key: int, code: int, permission: Permission, name: str) -> None:
        resource = permission.resource
        reason = f"no {permission.operation.name} permission"
        if resource in _SUBJECTS.values():
            self._note(api_key, code, resource, name, reason)
        else:
            self._note(api_key, code, reason=f"{reason} for the {resource.name.lower().replace('_', ' ')}")

    def note_closing(self, reason: str) -> None:
        """Note why the node closes the connection. `reason` must name no topic or group."""
        self._note(-1, 0, reason=without_middle(reason, NAME_LENGTH_MAX))
        self.is_final = True

    def _note(
        self, api_key: int, code: int, resource: Resource | None = None, name: Topic = "", reason: str = ""
    ) -> None:
        if not 0 < len(name) <= NAME_LENGTH_MAX:
            resource, name = None, ""
        if self.is_final or (self.is_command and (api_key in _QUESTIONS or (api_key, code) == _MISSING_TOPIC)):
            return
        self.failure = Failure(self._now_ms(), api_key, code, resource, name, reason, self.claimed_user is not None)
