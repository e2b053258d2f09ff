"""Every fetch gets what a broker would return that reads all of its partitions each time."""

from __future__ import annotations

import random

import pytest
from support.exhaustive import mostly_exhaustive
from support.fetch_changes import KEYS, TOPICS, change_request, change_something, check
from support.fetching import Client, scene

from millstream.broker.fetching.collector import STORED_BYTES_MIN

STEPS = 150


def run(seed: int) -> None:
    rng = random.Random(seed)
    with scene(*TOPICS, partitions=3) as node:
        clients = [Client(node, KEYS, version=4 + (3 * seed + number) % 15) for number in range(3)]
        clients += [Client(node, KEYS, version=rng.randint(7, 18), uses_session=True) for _ in range(2)]
        node.after_change = lambda: [check(client) for client in clients if client.pending]
        for _ in range(STEPS):
            change_something(node, rng)
            for client in rng.sample(clients, 3):
                if client.pending and rng.random() < 0.3:
                    client.stop_waiting()
                    assert client.answers
                elif not client.pending:
                    change_request(client, rng)
                    client.send(max_wait_ms=rng.choice([0, 600_000]))
                check(client)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(5)))
def test_responses_equal_those_of_the_model(seed: int) -> None:
    run(seed)


def test_held_refusal_becomes_records_if_the_cause_ends_meanwhile() -> None:
    key = KEYS[0]
    with scene(*TOPICS, partitions=3) as node:
        node.append(key, b"one")
        node.commit(key)
        node.deny(key[0])
        client = Client(node, [key], version=12)
        assert client.fetch(max_wait_ms=600_000)[key].error
        node.metadata.loop.now_s += 0.05
        client.send(max_wait_ms=600_000)
        node.deny(None)
        assert not client.answers

        node.metadata.loop.now_s += 0.051
        node.run_loop(3)

        assert client.receive()[key].records


@pytest.mark.exhaustive
def test_responses_equal_those_of_the_model_with_more_seeds() -> None:
    for seed in range(5, 30):
        run(seed)


@pytest.mark.parametrize("seed", range(3))
def test_other_partitions_have_current_offsets_and_errors_when_one_fills_each_response(seed: int) -> None:
    rng, long = random.Random(seed), ("long", 0)
    with scene(*TOPICS, long[0], partitions=3) as node:
        for key in [long, *KEYS] * 2:
            node.append(key, bytes(STORED_BYTES_MIN if key == long else 1))
            node.commit(key)
        client = Client(node, [long, *KEYS], version=10 + 3 * seed)
        client.max_bytes = 1
        for _ in range(STEPS):
            change_something(node, rng)
            client.offsets[long], client.offsets[rng.choice(KEYS)] = 0, rng.randrange(5)
            client.send(max_wait_ms=0)
            assert client.answers
            check(client)
