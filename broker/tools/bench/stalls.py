"""Limits on how long the load generator may keep a measuring thread from its sockets.

A response that waits for the generator looks like latency of the broker. So no bookkeeping may take much more than a
millisecond at once:

| work | is done |
|---|---|
| counting latencies, decoding sampled batches | by the parent process (messages.py) |
| finding leaders, connecting and logging in | by background threads (reconnect.py, dialer.py) |
| counting a large Fetch response, placing many lost streams | in slices of SLICE_NS, with a poll after each |
| garbage collection | only for young objects |
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

SLICE_NS = 300_000

_YOUNG_OBJECTS_MAX = 700
_NEVER = 2**31 - 1


@contextmanager
def short_interpreter_pauses(gil_wait_s: float) -> Iterator[None]:
    """Collect only young garbage, and make a thread release the GIL when another has waited for `gil_wait_s`."""
    thresholds, switch_interval_s = gc.get_threshold(), sys.getswitchinterval()
    gc.set_threshold(_YOUNG_OBJECTS_MAX, _NEVER, _NEVER)
    sys.setswitchinterval(gil_wait_s)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)
        sys.setswitchinterval(switch_interval_s)
