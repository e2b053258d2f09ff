"""The scope of each broker setting: which nodes use it, and whose value counts."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from types import MappingProxyType

from millstream.broker.config.broker_config import BROKER_DEFINITIONS, MIN_ISR


class Scope(Enum):
    """Nodes publish their values of all scopes but NODE in the metadata log."""

    # The node's own, in either role. All secrets have this scope.
    NODE = "node"
    # A broker's own. Brokers may differ.
    BROKER = "broker"
    # Each node with the role uses its value, so all of them should have the same.
    BROKERS = "all brokers"
    CONTROLLERS = "all controllers"
    NODES = "all nodes"
    # It counts for both roles, in the file of any node.
    CLUSTER = "cluster"


# A name that ends with a dot is a prefix. The longest match counts, and every setting needs one.
_NAMES = {
    Scope.NODE: """
        admin. advertised.listeners broker.id broker.machine broker.rack connect.url connection. connections.
        controller. delegation.token.secret.key ignore.unsupported.settings inter.broker.listener.name listener.
        listeners log.dir log.dirs max.connection. max.connections max.connections. node.id process.roles processes
        queued.max.request.bytes sasl. schema.registry. security. socket. ssl. super.users telemetry.otlp.endpoint test.
    """,
    Scope.BROKER: """
        create.topics fetch.max.bytes flush follower.replication. group.share.max.share.sessions journal.profile
        leader.replication. log.check. log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size log.flush. log.index.
        log.preallocate log.retention.check.interval.ms log.segment.delete.delay.ms max.groups max.incremental.
        max.open.transaction.partitions max.transactional.ids num.replica.fetchers remote. replica. replication.
        setup.file telemetry.max.bytes
    """,
    Scope.BROKERS: """
        auto.create.topics.enable compression. errors. group. log. max.decompressed.message.bytes
        max.transaction.partitions message.max.bytes offset. offsets. producer.id.expiration.ms
        remote.log.storage.system.enable replica.fetch.wait.max.ms replica.lag.time.max.ms replica.selector.class
        restore.timestamp.ms schema.registry.enable share. transaction. transactional.
    """,
    Scope.CONTROLLERS: """
        auto.leader.rebalance.enable controller.quorum.election.timeout.ms delegation.token. delete.topic.enable
        leader.imbalance.check.interval.seconds unclean.leader.election.enable
    """,
    Scope.NODES: """
        allow.everyone.if.no.acl.found authorizer.class.name broker.heartbeat.interval.ms broker.session.timeout.ms
    """,
    Scope.CLUSTER: f"default.replication.factor {MIN_ISR} num.partitions",
}
_BY_PATTERN = {pattern: scope for scope, patterns in _NAMES.items() for pattern in patterns.split()}


def _scope_of(name: str) -> Scope:
    pattern = name
    while pattern not in _BY_PATTERN:
        assert pattern != ".", f"{name} needs a scope"
        pattern = pattern.rstrip(".").rpartition(".")[0] + "."
    return _BY_PATTERN[pattern]


SCOPES: Mapping[str, Scope] = MappingProxyType({name: _scope_of(name) for name in BROKER_DEFINITIONS})
