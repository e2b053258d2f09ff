"""The testing guide and the docstrings have an example for each method of `millstream.Cluster`, and all of them run."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from style.source_files import ROOT
from support.processes.confluent import consumer

import millstream

EXAMPLE = re.compile(r"^\| `(cluster\.(\w+)\(.*\))` \|", re.MULTILINE)


@pytest.mark.exhaustive
def test_every_method_of_cluster_has_an_example_that_runs() -> None:
    guide = (ROOT / "docs" / "reference" / "testing.md").read_text(encoding="utf-8")
    examples = {method: code for code, method in EXAMPLE.findall(guide)}
    names = {name for name in dir(millstream.Cluster) if not name.startswith("_")}
    assert {name for name in names if callable(getattr(millstream.Cluster, name))} == set(examples)

    docstrings = {method: " ".join(str(getattr(millstream.Cluster, method).__doc__).split()) for method in examples}
    assert not [code for method, code in examples.items() if f"`{code}`" not in docstrings[method]]

    with millstream.Cluster(secure=True) as cluster:
        assert eval(examples.pop("client_settings_of"), {"cluster": cluster}) == cluster.client_settings

    last = examples.pop("close")
    with millstream.Cluster(nodes=3) as cluster:
        cluster.create_topic("payments")
        with members_of_billing(cluster, count=2):
            for method, code in examples.items():
                if method not in ("start", "resume"):
                    cluster.start()  # the node that an earlier example has ended
                exec(code, {"cluster": cluster})
        exec(last, {"cluster": cluster})


@contextmanager
def members_of_billing(cluster: millstream.Cluster, *, count: int) -> Iterator[None]:
    """Consumers that poll all the time. Otherwise they could not finish a rebalance."""
    is_over = threading.Event()

    def read() -> None:
        client = consumer(cluster.bootstrap, group_id="billing")
        client.subscribe(["payments"])
        while not is_over.is_set():
            client.poll(0.1)
        client.close()

    with ThreadPoolExecutor(count) as threads:
        running = [threads.submit(read) for _ in range(count)]
        try:
            yield
        finally:
            is_over.set()
    for each in running:
        each.result()
