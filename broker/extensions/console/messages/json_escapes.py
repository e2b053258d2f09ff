"""Text as people read it, without the escapes of JSON. Python's `json.dumps` writes `Zoë` as `Zo\\u00eb`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import lru_cache

# How many times escapes are decoded at most. JSON that is embedded in a JSON string is escaped once more per level.
LEVELS_MAX = 3
# Matches a run of JSON escapes, which are decoded in one call. The run is limited, because that call holds the GIL. The
# two escapes of a surrogate pair count as one, so that they are never split.
_ESCAPES = re.compile(
    rb'(?:\\(?:["\\/bfnrt]|u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|u[0-9a-fA-F]{4})){1,64}'
)


def readings(data: bytes) -> Iterator[bytes]:
    """Yield the versions of `data` that a search checks: unchanged, and then with its JSON escapes decoded.

    `data` need not be valid JSON. For example, it can be a log line that contains JSON."""
    yield data
    for _ in range(LEVELS_MAX):
        if b"\\" not in data:
            return
        may_contain_json = b'\\"' in data
        data = _ESCAPES.sub(lambda found: _decoded(found[0]), data)
        yield data
        if not may_contain_json:
            return


@lru_cache(maxsize=1024)
def _decoded(escapes: bytes) -> bytes:
    text: str = json.loads(b'"' + escapes + b'"')
    return text.encode("utf-8", "surrogatepass")
