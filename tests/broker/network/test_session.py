"""The session of a connection, which both produce paths and all handlers receive."""

from __future__ import annotations

from typing import Any

from support.network.served import Client, Served, serve

from millstream.broker.handlers import APIS
from millstream.broker.network import Api, Connection
from millstream.broker.network.request import RequestContext, Session
from millstream.protocol import encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.produce import ProduceRequest, ProduceResponse


class Sessions(Served):
    """Records the session of each produce request. The fast path handles version 3, and `handle` version 4."""

    def __init__(self) -> None:
        super().__init__()
        self.sessions: list[Session] = []

    def begin_fast(self, services: object, connection: Connection, *request: Any) -> None:
        if request[2] == 3:
            self.sessions.append(connection.session)

    def handle(self, services: object, context: RequestContext, request: ProduceRequest) -> ProduceResponse:
        if context.api_version == 4:
            self.sessions.append(context.session)
        return ProduceResponse()

    def apis(self) -> dict[int, Api]:
        return {0: Api(ApiKey.PRODUCE, 3, 4, self.handle, self.begin_fast)}


async def produce(client: Client, version: int, client_id: str | None) -> None:
    client.send(0, version, 1, encode(ProduceRequest(acks=1), version), client_id=client_id)
    await client.receive()


def test_session_has_listener_address_and_client_id_on_both_produce_paths() -> None:
    async def scenario(served: Sessions) -> None:
        client = await served.connect()
        for version in (3, 4, 3):
            await produce(client, version, "billing")
        port = client.writer.get_extra_info("sockname")[1]
        assert served.sessions == [Session("PLAINTEXT", "127.0.0.1", "billing", client_port=port)] * 3

    serve(Sessions(), scenario)


def test_new_session_is_created_when_the_client_id_changes() -> None:
    async def scenario(served: Sessions) -> None:
        client = await served.connect()
        for version, client_id in ((3, None), (3, "a"), (4, "b"), (3, "b"), (3, "a"), (3, None), (3, "")):
            await produce(client, version, client_id)
        assert [session.client_id for session in served.sessions] == ["", "a", "b", "b", "a", "", ""]
        assert served.sessions[2] is served.sessions[3]

    serve(Sessions(), scenario)


def test_session_has_the_software_of_the_client_after_api_versions(node) -> None:
    request = ApiVersionsRequest(client_software_name="apache-kafka-java", client_software_version="4.0.0")
    session = Session("PLAINTEXT", "127.0.0.1")
    context = RequestContext(ApiKey.API_VERSIONS, 3, 1, session)
    APIS[ApiKey.API_VERSIONS].handle(node.services, context, request)
    assert (session.software.name, session.software.version) == ("apache-kafka-java", "4.0.0")
