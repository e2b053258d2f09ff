"""Random changes of partitions and of what consumers ask for, and the comparison with the model."""

from __future__ import annotations

import random

from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import ControlType
from support.fetching import Client, Scene

TOPICS = ("orders", "payments", "t" * 130)
KEYS = [(topic, index) for topic in TOPICS for index in range(3)]


def change_something(node: Scene, rng: random.Random) -> None:
    key = rng.choice(KEYS)
    model = node.models[key]
    match rng.choice("aaaatttteeccccdrlfup" + "x" * (rng.random() < 0.3)):
        case "a" if model.leads:
            node.append(key, bytes(rng.choice([1, 100, 20_000])))
        case "t" if model.leads:
            node.append(key, b"in a transaction", producer_id=rng.randrange(2))
        case "e" if model.leads and model.open:
            node.end_transaction(
                key, rng.choice(sorted(model.open)), rng.choice([ControlType.COMMIT, ControlType.ABORT])
            )
        case "c":
            node.commit(key, rng.randint(model.high_watermark, len(model.batches)))
        case "d":
            node.delete_before(key, rng.randint(model.start, model.high_watermark))
        case "l" | "r":
            node.lead(key)
        case "f":
            node.follow(key)
        case "u" if not model.leads:
            node.truncate(key, rng.randint(model.start, len(model.batches)))
        case "p":
            node.deny(rng.choice([None, None, None, key[0]]))
        case "x":
            node.recreate(key[0])
    if rng.random() < 0.5:
        node.commit(key)


def change_request(client: Client, rng: random.Random) -> None:
    key = rng.choice(KEYS)
    match rng.randrange(12):
        case 0 if len(client.offsets) > 1:
            client.offsets.pop(key, None)
        case 1 | 2:
            client.offsets[key] = rng.randint(0, len(client.node.models[key].batches) + 1)
        case 3:
            client.is_committed = not client.is_committed
        case 4:
            client.max_bytes, client.partition_max_bytes = rng.choices([1, 200, 1 << 20, 1 << 20], k=2)
        case 5 | 6 | 7 if not client.uses_session:  # as librdkafka does
            first = next(iter(client.offsets))
            client.offsets[first] = client.offsets.pop(first)


def check(client: Client) -> None:
    """A client that waits has nothing to get. Any other one knows what the model says."""
    expected = client.expected()
    if not client.answers:
        # Revoked permissions and lost roles are reported later.
        if client.role_changes == client.node.role_changes and not any(each.error for each in expected.values()):
            assert not any(each.records for each in expected.values())
        return
    received = client.receive()
    if client.uses_session:
        assert {key: client.known[key] for key in expected} | received == expected
    else:
        assert list(received.items()) == list(expected.items())
    for key, part in received.items():
        if part.error == ErrorCode.OFFSET_OUT_OF_RANGE:
            client.offsets[key] = client.node.models[key].start
