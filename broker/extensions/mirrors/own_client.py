"""A blocking client with which a node uses its own cluster. It uses the node's inter-broker login."""

from __future__ import annotations

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.errors import ClientError
from millstream.broker.handler_support import Services

TIMEOUT_S = 30.0


def own_client(services: Services, client_id: str, *, timeout_s: float = TIMEOUT_S) -> Client:
    """A new client for the brokers of this cluster, with the permissions of a node.

    Raises ClientError if this node cannot log in to them."""
    security = services.security_between_brokers()
    if security.problem:
        raise ClientError(security.problem)
    image, listener = services.metadata.image, services.config.inter_broker_listener_name or ""
    nodes = sorted(image.brokers, key=lambda node_id: node_id != services.node_id)
    addresses = [address for node_id in nodes if (address := image.endpoint(node_id, listener)) is not None]
    return Client(Bootstrap(addresses, timeout_s, security, client_id))
