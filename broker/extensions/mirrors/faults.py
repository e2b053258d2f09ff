"""Tells the faults of a mirror, which last until an operator acts, from outages, which end by themselves.

A fault fails the health check. An outage does not, because a site's link is often down.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from millstream.broker.client.errors import ClientError, HandshakeRefused, LoginRefused
from millstream.broker.client.registry import RegistryRefused
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.operations.mirror_settings import MirrorSettings, matcher
from millstream.protocol import ErrorCode, KafkaError

_REFUSALS = (
    ErrorCode.SASL_AUTHENTICATION_FAILED,
    ErrorCode.UNSUPPORTED_SASL_MECHANISM,
    ErrorCode.ILLEGAL_SASL_STATE,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ErrorCode.POLICY_VIOLATION,
)
# The codes of a registry for a wrong login or a missing permission begin with these HTTP statuses.
_REGISTRY_REFUSALS = ("401", "403")
# Alternatives without brackets are as separate as the items of a list with commas.
_BRACKETS = re.compile(r"[(\[\\]")


class OtherCluster(ClientError):
    """The address of an outgoing mirror leads to another cluster than its target."""


def is_fault(error: BaseException | None) -> bool:
    """Whether a retry will get the same error: a wrong password or authority, a missing permission, or a rule."""
    if error is None:
        return False
    if isinstance(error, RegistryRefused):
        return str(error.code).startswith(_REGISTRY_REFUSALS)
    if isinstance(error, LoginRefused | KafkaError) and error.code in _REFUSALS:
        return True
    return isinstance(error, HandshakeRefused | OtherCluster) or is_fault(error.__cause__)


def unmatched_patterns(settings: MirrorSettings, topics: Collection[str]) -> list[str]:
    """The items of `topics.include` that match none of these topics. Raises KafkaError if matching takes too long."""
    patterns = []
    for item in settings.topics_include.split(","):
        patterns += [item] if _BRACKETS.search(item) else item.split("|")
    named = [pattern.strip() for pattern in patterns if pattern.strip() not in ("", ".*")]
    return [pattern for pattern in named if not any(map(matcher(pattern, ""), topics))]


def fault_finding(name: str) -> Finding:
    """The status has the error itself, because that can name topics."""
    return Finding(
        Kind.MIRROR_FAILED,
        Severity.WARNING,
        f"Mirror {name} has a fault that will not end by itself, such as a wrong password, authority or topic name",
        "This says why, and what to do:",
        command=f"millstream mirrors status {name}",
    )
