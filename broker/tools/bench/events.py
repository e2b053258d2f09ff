"""Records as applications write them: a UUID as the key, about 100 to 600 bytes of JSON, and two headers."""

from __future__ import annotations

import json
import random
import uuid

from millstream.protocol.records import Header

# The mean size of an event's value.
EVENT_BYTES = 233

_WORDS = (
    "order", "cart", "paid", "shipped", "return", "coupon", "express", "gift", "blue", "large", "cotton", "berlin",
    "lisbon", "osaka", "lima", "failed", "retry",
)  # fmt: skip
_ITEM_COUNTS = (0, 1, 1, 2, 3, 8)


def make_event(number: int) -> tuple[bytes, bytes, list[Header]]:
    """Key, value and headers. The same number gives the same event."""
    rng = random.Random(number)
    items = [
        {"sku": rng.randrange(10**7), "name": " ".join(rng.choices(_WORDS, k=2)), "cents": rng.randrange(99_999)}
        for _ in range(rng.choice(_ITEM_COUNTS))
    ]
    value = {
        "type": rng.choice(_WORDS),
        "customer": rng.randrange(10**9),
        "at": 1_700_000_000_000 + rng.randrange(10**9),
        "city": rng.choice(_WORDS),
        "items": items,
    }
    trace = b"00-%032x-%016x-01" % (rng.getrandbits(128), rng.getrandbits(64))
    key = str(uuid.UUID(int=rng.getrandbits(128), version=4)).encode()
    return key, json.dumps(value).encode(), [("traceparent", trace), ("content-type", b"application/json")]
