"""Requests of commands to a schema registry, of Millstream or of Confluent."""

from __future__ import annotations

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient


def registry_of(client: Client, url: str) -> RegistryClient:
    """A client for the schema registry at `url`, with the timeout and TLS settings of the Kafka `client`."""
    try:
        return RegistryClient(url, timeout_s=client.timeout_ms / 1000, tls=client.tls)
    except ClientError as error:
        raise typer.BadParameter(str(error), param_hint="--schema-registry") from None
