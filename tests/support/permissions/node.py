"""A node with an authorizer, the console and the schema registry, and a user for each set of permissions."""

import base64
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from itertools import count

from millstream.broker.security import AclEffect, PatternType, Resource, salt_password
from millstream.broker.security.client import login_with
from millstream.protocol import ApiKey
from millstream.protocol.messages.acls import AclCreation, CreateAclsRequest
from support.network.canned_http import serving
from support.permissions.messages import ONE, build, errors_in
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.processes.raw_client import TIMEOUT_S, RawClient

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ADMIN, PASSWORD = "admin", "password"
SCRAM = "SCRAM-SHA-256"
CREDENTIAL = {"upsertions": ONE, "mechanism": 1, "iterations": 4096, "salt": b"salt"}
CREDENTIAL["salted_password"] = salt_password(SCRAM, PASSWORD, b"salt", 4096)
LISTENERS = CLIENTS, BROKERS, CONTROLLER = "CLIENTS", "BROKERS", "CONTROLLER"
CONSOLE, REGISTRY = "console", "registry"
# A directory that the node finds at its start, and reports in a health warning.
LEFTOVER = f"former-0.{'0' * 32}-stray"


class SecuredNode(ExitStack):
    """`worker` plays Kafka Connect, and the receiver of client metrics."""

    def __init__(self, directory):
        super().__init__()
        self._directory = directory
        self._ports = dict(zip((*LISTENERS, CONSOLE, REGISTRY), free_ports(5), strict=True))
        self._users, self._clients = {}, {}
        self._user_numbers = count()

    def start(self):
        self.worker = self.enter_context(serving())
        self.broker = BrokerProcess(self._directory, self._settings(), port=self._ports[CLIENTS])
        (self.broker.data_directory / LEFTOVER).mkdir(parents=True)
        self.enter_context(self.broker)

    def _settings(self):
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        logins = f'{module} required username="{ADMIN}" password="{PASSWORD}" user_{ADMIN}="{PASSWORD}";'
        return {
            "listeners": ",".join(f"{name}://127.0.0.1:{self._ports[name]}" for name in LISTENERS),
            "listener.security.protocol.map": ",".join(f"{name}:SASL_PLAINTEXT" for name in LISTENERS),
            **{f"listener.name.{name.lower()}.plain.sasl.jaas.config": logins for name in LISTENERS},
            "controller.listener.names": CONTROLLER,
            "inter.broker.listener.name": BROKERS,
            "sasl.enabled.mechanisms": f"PLAIN,{SCRAM}",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "authorizer.class.name": AUTHORIZER,
            "super.users": f"User:{ADMIN}",
            "delegation.token.secret.key": "of-the-cluster",
            "admin.port": str(self._ports[CONSOLE]),
            "schema.registry.enable": "true",
            "schema.registry.port": str(self._ports[REGISTRY]),
            "connect.url": self.worker.url,
            "telemetry.otlp.endpoint": self.worker.url,
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.num.partitions": "1",
            "share.coordinator.state.topic.num.partitions": "1",
            "flush": "os",
            # A delayed rebalance would look like a change by the next request.
            "group.initial.rebalance.delay.ms": "0",
            "group.streams.initial.rebalance.delay.ms": "0",
        }

    def user(self, allowed, denied):
        """The name of a user who has exactly these ACLs."""
        if (allowed, denied) not in self._users:
            self._users[allowed, denied] = self.new_user(allowed, denied)
        return self._users[allowed, denied]

    def new_user(self, allowed, denied=()):
        """No other test has this user, so a test may add ACLs."""
        name = f"u{next(self._user_numbers)}"
        creation = build(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, CREDENTIAL | {"name": name})
        assert not errors_in(self.call(ADMIN, creation, 0))
        self.add_acls(name, allowed, denied)
        return name

    def add_acls(self, user, allowed=(), denied=()):
        assert not errors_in(self.call(ADMIN, acls_request(user, allowed, denied), 3))

    def call(self, user, request, version, listener=CLIENTS):
        if (user, listener) not in self._clients:
            client = self.enter_context(RawClient(f"127.0.0.1:{self._ports[listener]}"))
            client.log_in(login_with("PLAIN" if user == ADMIN else SCRAM, user, PASSWORD)("127.0.0.1"))
            self._clients[user, listener] = client
        return self._clients[user, listener].call(request, version=version)

    def http(self, user, server, method, path, body=None, accept="application/json"):
        """The status and the text of the response. An endless stream of events is not read."""
        headers = {"Authorization": f"Basic {base64.b64encode(f'{user}:{PASSWORD}'.encode()).decode()}"}
        headers["Content-Type"] = "application/json" if server == REGISTRY else "application/x-www-form-urlencoded"
        with closing(HTTPConnection("127.0.0.1", self._ports[server], timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, {**headers, "Accept": accept})
            with connection.getresponse() as response:
                is_endless = response.getheader("Content-Type") == "text/event-stream"
                return response.status, "" if is_endless else response.read().decode()

    def metadata_offset(self):
        request = build(ApiKey.DESCRIBE_QUORUM, {"topics": ONE, "topic_name": "__cluster_metadata", "partitions": ONE})
        return self.call(ADMIN, request, 2).topics[0].partitions[0].high_watermark

    def stored(self, topic):
        try:
            return (self.broker.data_directory / f"{topic}-0" / f"{0:020}.log").read_bytes()
        except FileNotFoundError:
            return b""


def acls_request(user, allowed, denied):
    acls = [_acl(user, grant, AclEffect.ALLOW) for grant in allowed]
    acls += [_acl(user, grant, AclEffect.DENY) for grant in denied]
    return CreateAclsRequest(creations=acls)


def _acl(user, grant, effect):
    is_literal = grant.prefix == "*" or grant.resource is Resource.CLUSTER
    return AclCreation(
        resource_type=grant.resource,
        resource_name=grant.prefix,
        resource_pattern_type=PatternType.LITERAL if is_literal else PatternType.PREFIXED,
        principal=f"User:{user}",
        host="*",
        operation=grant.operation,
        permission_type=effect,
    )
