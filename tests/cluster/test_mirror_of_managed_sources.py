"""Mirrors of managed services, as far as a Millstream broker can imitate them: their API versions and addresses."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.mirrors import Mirrored, connected, stored_batches
from support.mirrors.managed_source import EVENT_HUBS, MSK_SERVERLESS, REDPANDA, ManagedSource, Versions
from support.mirrors.proxy import proxy_listeners
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer
from support.processes.ports import free_ports

import millstream
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.controller.mirrors import EPOCH_STEP

pytestmark = pytest.mark.exhaustive

SERVICES = {
    "event-hubs": (EVENT_HUBS, {"topic settings", "acls"}),
    "msk-serverless": (MSK_SERVERLESS, {"topic settings", "acls"}),
    "redpanda": (REDPANDA, {"setting"}),
}


@pytest.mark.parametrize(("versions", "lacks"), SERVICES.values(), ids=SERVICES)
def test_records_and_groups_are_copied_with_the_versions_that_a_service_offers(
    versions: Versions, lacks: set[str], tmp_path: Path
) -> None:
    port, internal, advertised, nowhere = free_ports(4)
    listeners = proxy_listeners(port, internal, advertised)
    with BrokerProcess(tmp_path / "source", listeners, port=port) as source, millstream.Cluster() as target:
        service = ManagedSource(advertised, internal, versions)
        create_topic(source.bootstrap, "orders", 2)
        records = [{"value": b"%d" % number, "partition": number % 2} for number in range(100)]
        deliver(producer(source.bootstrap, compression_type="gzip"), "orders", records)
        with connected(source.bootstrap) as client:
            commit_offsets(client, "billing", {("orders", 1): 30})

        # The first address does not answer.
        mirrored = Mirrored(f"127.0.0.1:{nowhere},127.0.0.1:{advertised}", target.bootstrap)
        mirrored.create("orders")
        mirrored.source = source.bootstrap
        mirrored.wait_until_copied("orders")
        with connected(target.bootstrap) as client:
            mirrored.wait(lambda _: committed_offsets(client, "billing") == {("orders", 1): 30}, "offsets of the group")
        # An offset is listed, too, until its record is copied.
        mirrored.wait(lambda found: {each.kind for each in found.skipped} == lacks, f"only {lacks} in the list")
        for partition in range(2):
            copy = stored_batches(target.bootstrap, "orders", partition)
            assert copy == stored_batches(source.bootstrap, "orders", partition)
        mirrored.stop("promote", "orders")
        with connected(target.bootstrap) as client:
            retention = describe_topics_configs(client, ["orders"])["orders"]["retention.ms"].value
        # Nothing is deleted here because the source does not say what it keeps.
        assert retention == ("-1" if "topic settings" in lacks else "604800000")
        assert not service.refused
        service.close()


def test_status_explains_an_advertised_address_that_cannot_be_reached(tmp_path: Path) -> None:
    port, nowhere = free_ports(2)
    with BrokerProcess(tmp_path / "source", port=port) as source, millstream.Cluster() as target:
        create_topic(source.bootstrap, "orders")
        deliver(producer(source.bootstrap), "orders", [{"value": b"1"}])
        source.stop()
        source.settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{nowhere}"
        source.start()
        mirrored = Mirrored(f"127.0.0.1:{port}", target.bootstrap)
        mirrored.create("orders")
        address = f"127.0.0.1:{nowhere}"
        status = mirrored.wait(lambda found: address in found.topics[0].partitions[0].reason, "the address")
        assert "advertised.listeners" in status.topics[0].partitions[0].reason


def test_leader_epoch_rises_above_that_of_the_records_when_the_service_does_not_report_it(tmp_path: Path) -> None:
    """Otherwise, Java consumers would refresh their metadata for ever (KIP-1279)."""
    port, internal, advertised = free_ports(3)
    listeners = proxy_listeners(port, internal, advertised)
    with BrokerProcess(tmp_path / "source", listeners, port=port) as source, millstream.Cluster() as target:
        create_topic(source.bootstrap, "orders")
        while leader_epoch(source.bootstrap) <= EPOCH_STEP:
            source.kill()
            source.start()
        service = ManagedSource(advertised, internal, EVENT_HUBS)
        deliver(producer(source.bootstrap), "orders", [{"value": b"1"}])
        mirrored = Mirrored(f"127.0.0.1:{advertised}", target.bootstrap)
        mirrored.create("orders")
        mirrored.source = source.bootstrap
        mirrored.wait_until_copied("orders")
        mirrored.wait(lambda _: leader_epoch(target.bootstrap) > leader_epoch(source.bootstrap), "a higher epoch")
        service.close()


def leader_epoch(bootstrap: str) -> int:
    with connected(bootstrap) as client:
        [topic] = client.metadata(["orders"]).topics
        return topic.partitions[0].leader_epoch
