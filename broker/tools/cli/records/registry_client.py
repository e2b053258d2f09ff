"""Requests of commands to a schema registry, of Millstream or of Confluent."""

from __future__ import annotations

import os

import typer

from millstream.broker.client.client import Client, parse_addresses
from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.client.registry import RegistryClient
from millstream.broker.tools.cli.variables_for_tests import TEST_CLUSTER_VARIABLE, TEST_REGISTRY_VARIABLE


def registry_of(client: Client, url: str) -> RegistryClient:
    """A client for the schema registry at `url`, with the timeout and TLS settings of the Kafka `client`."""
    try:
        return RegistryClient(url, timeout_s=client.timeout_ms / 1000, tls=client.tls)
    except ClientError as error:
        raise typer.BadParameter(str(error), param_hint="--schema-registry") from None


def registry_of_test(client: Client) -> str | None:
    """The URL of the registry, if `client` talks to a test's cluster. Raises InvalidArgument if that has none."""
    bootstrap = os.environ.get(TEST_CLUSTER_VARIABLE)
    if not bootstrap or set(client.bootstrap.addresses).isdisjoint(parse_addresses(bootstrap)):
        return None
    if not os.environ.get(TEST_REGISTRY_VARIABLE):
        raise InvalidArgument("the test's cluster has no schema registry: start it with schema.registry.enable=true")
    return os.environ[TEST_REGISTRY_VARIABLE]
