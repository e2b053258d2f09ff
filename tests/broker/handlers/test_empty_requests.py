"""Requests whose arrays are empty, and whose other fields have their defaults."""

from __future__ import annotations

from contextlib import suppress

import pytest
from support.processes.broker_process import StartBroker
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient

from millstream.broker.handlers import APIS, CONTROLLER_APIS
from millstream.protocol import encode
from millstream.protocol.messages.api_versions import ApiVersionsRequest

pytestmark = pytest.mark.slow


def test_empty_request_does_not_harm_the_node(start_broker: StartBroker) -> None:
    """CVE-2026-83525: an empty FetchSnapshot request ended Kafka's controller."""
    port, controller_port = free_ports(2)
    addresses = f"127.0.0.1:{port}", f"127.0.0.1:{controller_port}"
    broker = start_broker(
        {
            "listeners": f"PLAINTEXT://{addresses[0]},CONTROLLER://{addresses[1]}",
            "controller.listener.names": "CONTROLLER",
        }
    )
    for address, apis in zip(addresses, (APIS, CONTROLLER_APIS), strict=True):
        for api in apis.values():
            with RawClient(address) as client, suppress(ConnectionError):
                client.send_bytes(api.key, api.max_version, encode(api.request(), api.max_version))  # type: ignore[arg-type]
                asked = client.send(ApiVersionsRequest(), version=0)
                while int.from_bytes(client.receive_frame()[:4], "big") != asked:
                    pass
    with RawClient(addresses[0]) as client:
        assert client.call(ApiVersionsRequest(), version=0).api_keys
    assert "Traceback" not in broker.log_text()
