"""Tests of shipping.py: `pytest examples/testing/shipping`. pytest.ini lets each test begin with millstream.yaml.

Needs Millstream's extra `schemas`, and: pip install pytest 'confluent-kafka[avro]'
"""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import shipping


@pytest.fixture(scope="session")
def millstream_settings():
    return {"schema.registry.enable": True, "auto.create.topics.enable": False}


@pytest.fixture(autouse=True)
def application(millstream):
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        running = threads.submit(shipping.run, millstream.bootstrap, millstream.schema_registry, stop)
        yield
        stop.set()
        running.result()


@pytest.mark.parametrize(("grams", "kind"), [(500, "LETTER"), (501, "PARCEL")])
def test_the_weight_decides_how_an_order_is_shipped(millstream, grams, kind):
    millstream.produce("orders", [("ada", {"id": 1, "grams": grams})], encode=True)
    [shipment] = millstream.wait_for_records("shipments", 1, decode=True)
    assert (shipment.key, shipment.value) == (b"ada", {"order_id": 1, "kind": kind})


def test_a_download_is_not_shipped(millstream):
    millstream.produce("orders", [{"id": 2, "grams": 0}], encode=True)
    millstream.wait_until_consumed("shipping")
    assert millstream.records("shipments") == []
