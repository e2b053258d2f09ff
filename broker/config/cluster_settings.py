"""Settings of a node in a cluster: roles, controller quorum, broker sessions, preferred leaders and replication."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.config.definition import LONG_MAX, UpdateMode, boolean, integer, listing, long, string
from millstream.broker.config.listeners import check_host
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.hosts import PORT_MAX, host_and_port, split_address


@dataclass(frozen=True, kw_only=True)
class ClusterSettings:
    """Roles, controller quorum, broker sessions and preferred leaders."""

    process_roles: tuple[str, ...] = listing(
        ("broker", "controller"),
        "The roles of this node. A broker stores partitions and serves clients. A controller manages the cluster "
        "metadata.",
        choices=("broker", "controller"),
    )
    controller_quorum_voters: tuple[Voter, ...] = listing(
        (),
        "The voters of the controller quorum as id@host:port, with the address of each node's controller "
        "listener. Must be the same on every node. If neither this nor controller.quorum.bootstrap.servers is set, a "
        "controller forms a quorum by itself.",
    )
    controller_quorum_bootstrap_servers: tuple[ServerAddress, ...] = listing(
        (),
        "Controller listeners as host:port. A node that is not in controller.quorum.voters finds the quorum "
        "through them.",
    )
    controller_quorum_election_timeout_ms: int = integer(
        1000,
        "How long a voter waits for the quorum leader before it starts an election. The actual timeout is "
        "random, between this value and twice this value. If the leader's process has ended, the election starts "
        "at once.",
        minimum=100,
    )
    broker_session_timeout_ms: int = integer(
        4000,
        "How long the controller waits for a broker's heartbeat before it fences the broker and moves its "
        "partition leaders. A broker whose process has ended is fenced at once. Kafka's default is 9000.",
        minimum=100,
    )
    broker_heartbeat_interval_ms: int = integer(
        250, "How often a broker sends a heartbeat to the controller. Kafka's default is 2000.", minimum=10
    )
    auto_leader_rebalance_enable: bool = boolean(
        True, "Whether the controller moves partition leaders back to the preferred replica when it is in sync."
    )
    leader_imbalance_check_interval_seconds: int = long(
        300,
        "How often the controller checks for partitions that are not led by their preferred replica.",
        minimum=1,
    )


@dataclass(frozen=True, kw_only=True)
class ReplicationSettings:
    """Follower fetches, in-sync replicas and throttling."""

    replica_lag_time_max_ms: int = long(
        30000,
        "How long a follower may lag behind the end of the leader's log before it is removed from the ISR. "
        "One that receives nothing or cannot store is removed after a few seconds, if min.insync.replicas others "
        "remain.",
        minimum=1,
    )
    replica_fetch_max_bytes: int = integer(
        1048576,
        "The maximum size of a follower's fetch for one partition. The first batch is returned even if it is larger. "
        "A follower in the ISR may have twice as much unacknowledged.",
        minimum=0,
    )
    replica_fetch_response_max_bytes: int = integer(
        10485760,
        "The maximum size of a follower's fetch for all partitions together, and of the records that it has received "
        "but not yet acknowledged.",
        minimum=0,
    )
    replica_fetch_wait_max_ms: int = integer(
        500, "How long the leader waits for new records before it answers a follower's fetch.", minimum=1
    )
    replica_fetch_backoff_ms: int = integer(
        1000, "The maximum time before a follower fetches a partition again after an error.", minimum=0
    )
    replica_socket_timeout_ms: int = integer(
        30000,
        "How long a follower waits for the leader's response before it closes the connection. Must not be "
        "shorter than replica.fetch.wait.max.ms.",
        minimum=1,
    )
    num_replica_fetchers: int = integer(
        1,
        "The number of connections that a follower opens to each leader, and as many for partitions that catch up. "
        "A partition uses a changed value after its next leader change.",
        unit="connections",
        minimum=1,
        update=UpdateMode.CLUSTER_WIDE,
    )
    replica_high_watermark_checkpoint_interval_ms: int = long(
        5000,
        "How often the high watermarks are written to disk. With flush=commit, an advance by fewer than 1,000 records "
        "waits for up to 12 intervals if its partitions have only one replica.",
        minimum=1,
    )
    replica_selector_class: str | None = string(
        None,
        "How a consumer's replica is selected. org.apache.kafka.common.replica.RackAwareReplicaSelector selects "
        "an in-sync replica in the consumer's rack. If not set, consumers read from the leader.",
        choices=("org.apache.kafka.common.replica.RackAwareReplicaSelector",),
    )
    leader_replication_throttled_rate: int = long(
        LONG_MAX,
        "The maximum rate at which this broker sends data to throttled replicas that are not in sync. A topic "
        "names them in leader.replication.throttled.replicas.",
        unit="bytes per second",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    follower_replication_throttled_rate: int = long(
        LONG_MAX,
        "The maximum rate at which this broker fetches data for throttled replicas that are not in sync. A topic "
        "names them in follower.replication.throttled.replicas.",
        unit="bytes per second",
        minimum=0,
        update=UpdateMode.CLUSTER_WIDE,
    )
    replication_quota_window_num: int = integer(
        11,
        "The number of time windows over which the rate of throttled replication is measured.",
        unit="windows",
        minimum=1,
    )
    replication_quota_window_size_seconds: int = integer(
        1, "The length of one time window for throttled replication.", minimum=1
    )


_ADDRESS = r"(?P<address>[^\s@]+)"
_SERVER = re.compile(_ADDRESS)
_VOTER = re.compile(rf"(?P<id>\d+)@{_ADDRESS}")


@dataclass(frozen=True, slots=True)
class ServerAddress:
    host: str
    port: int

    def __str__(self) -> str:
        return host_and_port(self.host, self.port)


@dataclass(frozen=True, slots=True)
class Voter:
    node_id: int
    address: ServerAddress

    def __str__(self) -> str:
        return f"{self.node_id}@{self.address}"


def parse_voters(key: str, entries: Sequence[str]) -> tuple[Voter, ...]:
    voters: list[Voter] = []
    for entry in entries:
        match = _VOTER.fullmatch(entry)
        if match is None or (address := split_address(match["address"])) is None or not address[0]:
            raise ConfigError(f"{key}: {entry} is not valid: it must be id@host:port", key=key)
        node_id = int(match["id"])
        if any(voter.node_id == node_id for voter in voters):
            raise ConfigError(f"{key} contains node {node_id} twice", key=key)
        voters.append(Voter(node_id, _address(key, entry, *address)))
    return tuple(voters)


def parse_servers(key: str, entries: Sequence[str]) -> tuple[ServerAddress, ...]:
    servers = []
    for entry in entries:
        match = _SERVER.fullmatch(entry)
        if match is None or (address := split_address(match["address"])) is None or not address[0]:
            raise ConfigError(f"{key}: {entry} is not valid: it must be host:port", key=key)
        servers.append(_address(key, entry, *address))
    return tuple(servers)


def _address(key: str, entry: str, host: str, port: int) -> ServerAddress:
    if not 0 < port <= PORT_MAX:
        raise ConfigError(f"{key}: {entry} is not valid: the port must be from 1 to 65535", key=key)
    check_host(key, host)
    return ServerAddress(host, port)
