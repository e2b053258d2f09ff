"""Decides whether the processes of a single machine connect through listeners of their own.

A node that is alone needs no permission to act as a node, so its settings often give it none. Its processes would then
refuse each other on the configured listeners, and so would further machines. If these listeners admit nodes, the
processes use them, because other machines can then join at any time.
"""

from __future__ import annotations

import os

from millstream.broker.cluster import first_controllers, stands_alone
from millstream.broker.config import BrokerConfig, ListenerSecurity, parse_super_users
from millstream.broker.metadata import EMPTY_IMAGE, MetadataImage, UnknownMetadata
from millstream.broker.metadata_log import read_metadata
from millstream.broker.node.open_controllers import ANONYMOUS, open_to_the_network
from millstream.broker.node.security import own_users, peer_security
from millstream.broker.node.start_checks import METADATA
from millstream.broker.platform.trial_filesystem import TrialFilesystem
from millstream.broker.security import Resource
from millstream.broker.tools.processes.plan import machine_of
from millstream.wal import Filesystem, StorageError


def needs_own_connections(config: BrokerConfig, filesystem: Filesystem) -> bool:
    """For a node with a controller listener. Raises ConfigError."""
    if _admits_nodes(config, allows_everyone=False):
        return False
    directory = os.path.join(config.data_directory, METADATA)
    try:
        if not stands_alone(config, first_controllers(config, filesystem)):
            return False
        image = read_metadata(TrialFilesystem(filesystem), directory) if filesystem.exists(directory) else EMPTY_IMAGE
    except (OSError, StorageError, UnknownMetadata):
        return False  # process 0 reports the problem
    if _has_other_machines(config, image):
        return False
    has_cluster_acls = any(acl.resource is Resource.CLUSTER for acl in image.acls)
    return not _admits_nodes(config, allows_everyone=config.allow_everyone_if_no_acl_found and not has_cluster_acls)


def _has_other_machines(config: BrokerConfig, image: MetadataImage) -> bool:
    machines = image.machines_of({*image.members, *image.brokers} - {config.node_id})
    return bool(machines - image.machines_of([config.node_id]) - {machine_of(config)})


def _admits_nodes(config: BrokerConfig, *, allows_everyone: bool) -> bool:
    """Whether a node with these settings can log in to another one, and may act as a node there."""
    super_users = set(parse_super_users(config.super_users))
    if open_to_the_network(config) and not config.authorizer_class_name and ANONYMOUS not in super_users:
        return False
    of_brokers = config.security_of(config.inter_broker_listener_name or "")
    of_controllers = config.security_of(config.controller_listeners[0].name)
    for security, mechanism in (
        (of_brokers, of_brokers.settings.sasl_mechanism_inter_broker_protocol),
        (of_controllers, of_controllers.settings.sasl_mechanism_controller_protocol),
    ):
        if security.uses_sasl and not _can_log_in(security, mechanism):
            return False
        if config.authorizer_class_name and not allows_everyone and not _principals(security, mechanism) <= super_users:
            return False
    return True


def _can_log_in(security: ListenerSecurity, mechanism: str) -> bool:
    if mechanism not in security.settings.sasl_enabled_mechanisms or peer_security(security, None, mechanism).problem:
        return False
    module = security.login_modules[mechanism]
    return mechanism != "PLAIN" or any(module.login == each for each in module.users.items())


def _principals(security: ListenerSecurity, mechanism: str) -> set[str]:
    """The principal of a node on this listener. Empty if it comes from the node's certificate."""
    if security.uses_sasl:
        return own_users(security, mechanism)
    return set() if security.uses_tls and security.settings.ssl_client_auth.lower() != "none" else {ANONYMOUS}
