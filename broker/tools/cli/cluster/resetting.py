"""Leads the nodes of a test's cluster through the steps of a reset (extensions/setup/node_reset.py)."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from millstream.broker.client.errors import ClientError
from millstream.broker.extensions.faults.rules import RESET_FILE, ResetOptions
from millstream.broker.platform.data_directory import write_private
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.tools.cli.admin.node_control import call_node

# For how long a reset begins again after a problem that may pass, and the pause before it does.
ATTEMPTS_S_MAX = 60.0
PAUSE_S = 0.02


class _MayPass(ClientError):
    """A step has failed, but another attempt can succeed."""


def reset_nodes(control_directory: Path, addresses: Sequence[str], options: ResetOptions) -> None:
    """Reset the cluster whose nodes have their HTTP servers for tests at `addresses`. Raises ClientError."""
    permission = control_directory / RESET_FILE
    write_private(permission, msgspec.json.encode(options).decode())
    try:
        _run(addresses, "release", _run_until_done(addresses, options))
    except BaseException as error:
        for address in addresses:
            with suppress(ClientError):
                call_node(address, "DELETE", "/reset")
        if isinstance(error, ClientError):
            raise ClientError(f"the cluster was not reset: {error}") from None
        raise
    finally:
        permission.unlink(missing_ok=True)


def _run_until_done(addresses: Sequence[str], options: ResetOptions) -> int:
    deadline = monotonic_s() + ATTEMPTS_S_MAX
    while True:
        try:
            offset = _run(addresses, "hold", 0)
            offset = _run(addresses[:1], "settings", offset)
            offset = _run(addresses, "coordinators", offset)
            if options.keep_topics:
                offset = _run(addresses, "records", offset)
            return _run(addresses[:1], "topics", offset)
        except _MayPass:
            if monotonic_s() > deadline:
                raise
        time.sleep(PAUSE_S)


def _run(addresses: Sequence[str], step: str, metadata_offset: int) -> int:
    """Run a step on these nodes. Returns the highest offset that their metadata has reached."""
    for address in addresses:
        answer = call_node(address, "POST", f"/reset/{step}/{metadata_offset}")
        if "problem" in answer:
            raise (_MayPass if answer["may_pass"] else ClientError)(answer["problem"])
        metadata_offset = answer["metadata_offset"]
    return metadata_offset
