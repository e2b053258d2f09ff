"""Members of the metadata quorum according to the configuration, and to `storage format`."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Collection

from millstream.broker.cluster.formatting import FirstControllers, read_first_controllers
from millstream.broker.config import BrokerConfig
from millstream.broker.metadata_log import QuorumSettings
from millstream.broker.network import Address
from millstream.broker.text.hosts import comparable_host, is_same_host
from millstream.raft import Configuration
from millstream.wal import Filesystem

_LOCAL_HOSTS = frozenset({"localhost", "127.0.0.1", "::1"})


def member_addresses(config: BrokerConfig) -> dict[int, Address]:
    """The addresses of the voters' controller listeners.

    The metadata stores only the address of each controller's first controller listener. So a rolling change to another
    controller listener needs the new addresses in `controller.quorum.voters`."""
    return {voter.node_id: (voter.address.host, voter.address.port) for voter in config.controller_quorum_voters}


def first_controllers(config: BrokerConfig, filesystem: Filesystem) -> FirstControllers:
    """The voters that `storage format` chose, if they count for this node. Raises StorageError and ConfigError."""
    counts = config.is_controller and not config.controller_quorum_voters
    return read_first_controllers(filesystem, config.data_directory) if counts else {}


def stands_alone(config: BrokerConfig, first_voters: Collection[int] = ()) -> bool:
    """Whether a controller knows of no other one, neither from its settings nor from `first_voters`."""
    if not config.is_controller or any(node_id != config.node_id for node_id in first_voters):
        return False
    if config.controller_quorum_voters:
        return all(voter.node_id == config.node_id for voter in config.controller_quorum_voters)
    listeners = [*config.controller_listeners, *config.advertised_controller_listeners]
    return all(
        any(
            server.port == listener.port
            and (
                is_same_host(server.host, listener.host)
                or comparable_host(server.host) in _LOCAL_HOSTS
                or (listener.is_wildcard and _is_this_machine(server.host))
            )
            for listener in listeners
        )
        for server in config.controller_quorum_bootstrap_servers
    )


def _is_this_machine(host: str) -> bool:
    """Whether `host` resolves to an address of this machine. This is tested by binding a socket to the address."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
    except OSError:
        return False
    for family, kind, protocol, _, address in found:
        with contextlib.suppress(OSError), socket.socket(family, kind, protocol) as unused:
            unused.bind((address[0], 0))
            return True
    return False


def quorum_settings(config: BrokerConfig, first_voters: Collection[int]) -> QuorumSettings:
    voters = [voter.node_id for voter in config.controller_quorum_voters] or list(first_voters)
    if not voters and stands_alone(config):
        voters = [config.node_id]
    return QuorumSettings(Configuration.of(*voters), election_timeout_ms=config.controller_quorum_election_timeout_ms)
