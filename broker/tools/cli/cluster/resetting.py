"""Leads the nodes of a test's cluster through the steps of a reset (extensions/setup/node_reset.py)."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from millstream.broker.client.errors import ClientError
from millstream.broker.client.node_control import call_node
from millstream.broker.extensions.faults.rules import RESET_FILE, ResetOptions
from millstream.broker.platform.data_directory import write_private
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.topic_names import name_some

# For how long a reset begins again after a problem that may pass, and the pause before it does.
ATTEMPTS_S_MAX = 60.0
PAUSE_S = 0.02
# A member without a connection counts as ended after this time. librdkafka pauses for up to 10 s before it connects.
RECONNECT_S_MAX = 13.0

T = TypeVar("T")


class _MayPass(ClientError):
    """A step has failed, but another attempt can succeed."""


def reset_nodes(control_directory: Path, options: ResetOptions) -> None:
    """Reset a cluster, and wait until its open consumers read again. Raises ClientError."""
    permission = control_directory / RESET_FILE
    write_private(permission, msgspec.json.encode(options).decode())
    try:
        late = _reset(options)
    except BaseException as error:
        for address in options.addresses:
            with suppress(ClientError):
                call_node(address, "DELETE", "/reset")
        if isinstance(error, ClientError):
            raise ClientError(f"the cluster was not reset: {error}") from None
        raise
    finally:
        permission.unlink(missing_ok=True)
    if late:
        members = name_some([f"{member} {reason}" for member, reason in sorted(late.items())])
        raise ClientError(
            f"the cluster was reset, but after {options.timeout_s:g} s, {members}. Such a consumer can miss a record, "
            "or get it twice. Close it before the reset, or raise timeout_s"
        )


def _reset(options: ResetOptions) -> dict[str, str]:
    """Returns the members that were still awaited after `timeout_s`, each with the reason."""
    addresses = options.addresses
    has_members = any(_repeat(partial(_ask_all, addresses, "dismiss")))
    late = _wait_for_members(options, "members") if has_members else {}
    offset = _repeat(partial(_clear, options))
    _repeat(partial(_run, addresses, "release", offset))
    return late | _wait_for_members(options, "readers") if has_members else late


def _wait_for_members(options: ResetOptions, step: str) -> dict[str, str]:
    began_s = monotonic_s()
    while True:
        awaited, has_absent = _repeat(partial(_ask_all, options.addresses, step))
        waited_s = monotonic_s() - began_s
        if waited_s > options.timeout_s or not (awaited or (has_absent and waited_s < RECONNECT_S_MAX)):
            return awaited
        time.sleep(PAUSE_S)


def _ask_all(addresses: Sequence[str], step: str) -> tuple[dict[str, str], bool]:
    """Returns the awaited members, and whether there are others without a connection."""
    answers = [_call(address, step, 0) for address in addresses]
    awaited = {member: reason for each in answers for member, reason in each["awaited"].items()}
    return awaited, any(each.get("has_absent") for each in answers)


def _clear(options: ResetOptions) -> int:
    addresses = options.addresses
    offset = _run(addresses, "hold", 0)
    offset = _run(addresses[:1], "settings", offset)
    offset = _run(addresses, "coordinators", offset)
    if options.keep_topics:
        offset = _run(addresses, "records", offset)
    return _run(addresses[:1], "topics", offset)


def _repeat(attempt: Callable[[], T]) -> T:
    deadline = monotonic_s() + ATTEMPTS_S_MAX
    while True:
        try:
            return attempt()
        except _MayPass:
            if monotonic_s() > deadline:
                raise
        time.sleep(PAUSE_S)


def _run(addresses: Sequence[str], step: str, metadata_offset: int) -> int:
    """Run a step on these nodes. Returns the highest offset that their metadata has reached."""
    for address in addresses:
        metadata_offset = _call(address, step, metadata_offset)["metadata_offset"]
    return metadata_offset


def _call(address: str, step: str, metadata_offset: int) -> Any:
    answer = call_node(address, "POST", f"/reset/{step}/{metadata_offset}")
    if "problem" in answer:
        raise (_MayPass if answer["may_pass"] else ClientError)(answer["problem"])
    return answer
