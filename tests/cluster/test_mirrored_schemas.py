"""Schemas arrive at a cluster of several nodes, whichever of them leads `_schemas` and copies them."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from support.mirrors import Mirrored
from support.processes.confluent import create_topic
from support.processes.ports import free_ports

import millstream
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.mirror_commands import AlterMirror

pytestmark = pytest.mark.exhaustive


def test_schemas_are_copied_while_the_nodes_of_the_copy_restart() -> None:
    settings = {"schema.registry.enable": True}
    with millstream.Cluster(settings=settings) as source, millstream.Cluster(nodes=3, settings=settings) as target:
        create_topic(source.bootstrap, "orders")
        there = SchemaRegistryClient({"url": source.schema_registry})
        registered = {}
        mirrored = Mirrored(source.bootstrap, target.bootstrap)
        nowhere = f"http://127.0.0.1:{free_ports(1)[0]}"
        mirrored.create("orders", schema_registry_url=f"{nowhere},{source.schema_registry}")
        for node in target.nodes:
            target.kill(node)
            subject = f"subject-{node}"
            registered[subject] = there.register_schema(
                subject, Schema(f'{{"type": "enum", "name": "E{node}", "symbols": ["A"]}}', "AVRO")
            )
            target.start(node)
        here = SchemaRegistryClient({"url": target.schema_registry})
        mirrored.wait(lambda _: sorted(here.get_subjects()) == sorted(registered), "all subjects")
        assert {subject: here.get_latest_version(subject).schema_id for subject in registered} == registered
        mirrored.stop("promote", "orders")
        assert here.register_schema("new", Schema('"string"', "AVRO")) > max(registered.values())


def test_verify_finds_a_schema_that_the_copy_lacks(capfd) -> None:
    settings = {"schema.registry.enable": True}
    with millstream.Cluster(settings=settings) as source, millstream.Cluster(settings=settings) as target:
        create_topic(source.bootstrap, "orders")
        there = SchemaRegistryClient({"url": source.schema_registry})
        there.register_schema("orders-value", Schema('"int"', "AVRO"))
        mirrored, verify = Mirrored(source.bootstrap, target.bootstrap), ["mirrors", "verify", "main"]
        mirrored.create("orders", schema_registry_url=source.schema_registry)
        mirrored.stop("promote", "orders")
        assert run([*verify, "-b", target.bootstrap]) == 0

        there.register_schema("late-value", Schema('"long"', "AVRO"))

        assert run([*verify, "-b", target.bootstrap]) == 3
        assert "Differs: schema version 1 of late-value" in capfd.readouterr().out


def test_one_registry_accepts_new_schemas_when_both_clusters_copy_from_each_other() -> None:
    settings = {"schema.registry.enable": True}
    with millstream.Cluster(settings=settings) as east, millstream.Cluster(settings=settings) as west:
        create_topic(east.bootstrap, "orders")
        in_east = SchemaRegistryClient({"url": east.schema_registry})
        in_east.register_schema("orders-value", Schema('"int"', "AVRO"))
        to_west, to_east = Mirrored(east.bootstrap, west.bootstrap), Mirrored(west.bootstrap, east.bootstrap)
        to_west.create(mirror_topic_prefix="east.", schema_registry_url=east.schema_registry)
        in_west = SchemaRegistryClient({"url": west.schema_registry})
        to_west.wait(lambda _: len(in_west.get_subjects()) == 2, "both names of the subject")
        to_east.create(mirror_topic_prefix="west.", schema_registry_url=west.schema_registry)
        to_east.wait(lambda status: any(each.kind == "schemas" for each in status.skipped), "nothing is copied back")

        in_east.register_schema(":.sales:offers-value", Schema('"long"', "AVRO"))  # the first one of its context
        new_id = in_east.register_schema("payments-value", Schema('"string"', "AVRO"))
        new = {"payments-value", ":.sales:offers-value"}
        to_west.wait(lambda _: new <= set(in_west.get_subjects()), "the new subjects")
        assert in_west.get_latest_version("payments-value").schema_id == new_id
        assert sorted(in_east.get_subjects()) == [":.sales:offers-value", "orders-value", "payments-value"]


def test_one_registry_becomes_a_copy_when_two_mirrors_begin_at_the_same_time() -> None:
    """Each of them finds the other one, and leaves the schemas to it."""
    settings = {"schema.registry.enable": True}
    with millstream.Cluster(settings=settings) as east, millstream.Cluster(settings=settings) as west:
        mirrors = [Mirrored(east.bootstrap, west.bootstrap), Mirrored(west.bootstrap, east.bootstrap)]
        registries = [each.schema_registry for each in (east, west)]
        for mirrored, prefix in zip(mirrors, ("east.", "west."), strict=True):
            mirrored.create(mirror_topic_prefix=prefix, schema_registry_url="")
        with ThreadPoolExecutor() as threads:
            changes = [AlterMirror("main", {"schema.registry.url": each}) for each in registries]
            list(threads.map(Mirrored.send, mirrors, changes))

        clients = [SchemaRegistryClient({"url": each}) for each in registries]
        modes = ["IMPORT", "READWRITE"]
        mirrors[0].wait(lambda _: sorted(each.get_global_mode() for each in clients) == modes, "one copy")
