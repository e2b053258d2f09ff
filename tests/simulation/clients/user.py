"""A producer that logs in as a user, and an administrator that revokes and restores what users may do."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.security import (
    SCRAM_MECHANISMS,
    AclEffect,
    LoginFailed,
    Operation,
    PatternType,
    Resource,
    next_login_request,
)
from millstream.broker.security.client import login_with
from millstream.broker.security.scram import ITERATIONS_MIN, salt_password
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.acls import AclCreation, CreateAclsRequest, DeleteAclsFilter, DeleteAclsRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.scram import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from millstream.protocol.records import Record, build_batch
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Connection, Disconnected, NeverSent
from simulation.clients.operators import Operate
from simulation.clients.producer import TIMESTAMP_MS
from simulation.invariants.history import Outcome, UserWrite

MECHANISM = "SCRAM-SHA-256"
PASSWORD = "secret"
SALT = b"0123456789abcdef"
_SALTED_PASSWORD = salt_password(MECHANISM, PASSWORD, SALT, ITERATIONS_MIN)
PRODUCE_VERSION = 9
REFUSED = (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.NOT_ENOUGH_REPLICAS)


class UserProducer(Client):
    """Sends single records, each only once. It finds the leaders as the super user, so that it continues to send when
    its user may do nothing."""

    def __init__(
        self,
        name: str,
        context: ClientContext,
        partitions: Sequence[TopicPartition],
        *,
        user: str,
        login_port: int,
        pause_s: float,
    ) -> None:
        super().__init__(name, context)
        self._partitions = list(partitions)
        self._user = user
        self._login_port = login_port
        self._pause_s = pause_s
        self._logged_in: dict[int, Connection] = {}

    async def run(self) -> None:
        number = 0
        while not self.is_stopping:
            await self._write(self.rng.choice(self._partitions), f"{self.name} {number} ".encode())
            number += 1
            await self.pause(self.rng.expovariate(1 / self._pause_s))
        for connection in self._logged_in.values():
            connection.close()
        self.close()

    async def _write(self, partition: TopicPartition, value: bytes) -> None:
        leader, _ = await self.wait_for_leader(partition)
        send = self.history.begin_send(self.name, partition, (value,), is_idempotent=False)
        self.history.user_writes.append(UserWrite(self._user, leader, send))
        try:
            code, base_offset = await self._ask(leader, partition, value)
        except NeverSent:
            self.history.end_send(send, Outcome.FAILED)
        except Disconnected:
            self.history.end_send(send, Outcome.UNKNOWN)
            self.forget_leader(partition)
        else:
            if code is ErrorCode.NONE:
                self.history.end_send(send, Outcome.ACKNOWLEDGED, base_offset)
                return
            self.history.end_send(send, Outcome.FAILED if code in REFUSED else Outcome.UNKNOWN)
            if code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                self.forget_leader(partition)

    async def _ask(self, node_id: int, partition: TopicPartition, value: bytes) -> tuple[ErrorCode, int]:
        """Raises Disconnected."""
        connection = self._logged_in.get(node_id)
        if connection is None or not connection.is_open:
            connection = self._logged_in[node_id] = await self._log_in(node_id)
        data = PartitionProduceData(index=partition[1], records=build_batch([Record(0, TIMESTAMP_MS, None, value, [])]))
        topic = TopicProduceData(name=partition[0], partition_data=[data])
        request = ProduceRequest(transactional_id=None, acks=-1, timeout_ms=2000, topic_data=[topic])
        response = await connection.call(request, version=PRODUCE_VERSION, within_s=REQUEST_TIMEOUT_S)
        [answer] = response.responses[0].partition_responses
        return ErrorCode(answer.error_code), answer.base_offset

    async def _log_in(self, node_id: int) -> Connection:
        """Raises NeverSent if the login fails."""
        host, _ = self._addresses[node_id]
        connection = await Connection.open((host, self._login_port), self.name, 0)
        login = login_with(MECHANISM, self._user, PASSWORD)(host)
        try:
            request = next_login_request(login)
            while request is not None:
                message, _, version = request
                response = await connection.call(message, version=version, within_s=REQUEST_TIMEOUT_S)
                request = next_login_request(login, response)
        except (Disconnected, LoginFailed) as error:
            connection.close()
            raise NeverSent(f"no login: {error}") from None
        return connection


def change_access(users: Sequence[str], topic: str) -> Operate:
    """Revoke or restore the password of a user, or the permission to write to `topic`."""

    async def change(client: Client) -> None:
        user = client.rng.choice(users)
        requests = [_passwords(user, is_valid=True), _permissions(user, topic, is_granted=True)]
        if client.rng.random() < 0.5:
            requests = [
                client.rng.choice((_passwords(user, is_valid=False), _permissions(user, topic, is_granted=False)))
            ]
        connection = await client.connection_to(client.any_address())
        for request, version in requests:
            await connection.call(request, version=version, within_s=REQUEST_TIMEOUT_S)

    return change


Versioned = tuple[AlterUserScramCredentialsRequest | CreateAclsRequest | DeleteAclsRequest, int]


def _passwords(user: str, *, is_valid: bool) -> Versioned:
    mechanism = SCRAM_MECHANISMS[MECHANISM]
    if not is_valid:
        return AlterUserScramCredentialsRequest(deletions=[ScramCredentialDeletion(name=user, mechanism=mechanism)]), 0
    upsertion = ScramCredentialUpsertion(
        name=user, mechanism=mechanism, iterations=ITERATIONS_MIN, salt=SALT, salted_password=_SALTED_PASSWORD
    )
    return AlterUserScramCredentialsRequest(upsertions=[upsertion]), 0


def _permissions(user: str, topic: str, *, is_granted: bool) -> Versioned:
    if is_granted:
        creation = AclCreation(
            resource_type=Resource.TOPIC,
            resource_name=topic,
            resource_pattern_type=PatternType.LITERAL,
            principal=f"User:{user}",
            host="*",
            operation=Operation.WRITE,
            permission_type=AclEffect.ALLOW,
        )
        return CreateAclsRequest(creations=[creation]), 3
    of_user = DeleteAclsFilter(
        resource_type_filter=1,
        resource_name_filter=None,
        pattern_type_filter=1,
        principal_filter=f"User:{user}",
        host_filter=None,
        operation=1,
        permission_type=1,
    )
    return DeleteAclsRequest(filters=[of_user]), 3
