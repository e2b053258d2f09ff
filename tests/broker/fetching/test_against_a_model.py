"""Every fetch gets what a broker would return that reads all of its partitions each time."""

from __future__ import annotations

import random

import pytest
from support.fetch_changes import KEYS, TOPICS, change_request, change_something, check
from support.fetching import Client, scene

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


@pytest.mark.parametrize("seed", range(5))
def test_responses_equal_those_of_the_model(seed: int) -> None:
    run(seed)


@pytest.mark.exhaustive
def test_responses_equal_those_of_the_model_with_more_seeds() -> None:
    for seed in range(5, 60):
        run(seed)
