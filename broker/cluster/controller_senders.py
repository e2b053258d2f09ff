"""How a broker without the controller role decides that a sender of Raft messages is one of its controllers.

Kafka's brokers fetch the metadata log, so they need no permission for the controllers. Here the leader of the log
connects to the broker, whose authorizer may not know its principal. The broker accepts the log all the same if two
conditions hold:

- The sender has the IP address at which this broker has reached a controller.
- It has the principal with which this broker itself connects to controllers. Without logins and TLS, that is
  User:ANONYMOUS. With TLS alone, no sender is accepted: the controllers may demand a certificate that it lacks.

Such a sender could also act as this broker at the controllers, unless a firewall or an ACL refuses its address there.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Set

from millstream.broker.config.listener_security import is_loopback
from millstream.broker.network import Address
from millstream.broker.request import Session

logger = logging.getLogger(__name__)


class ControllerSenders:
    """Recognises the controllers among the senders of Raft messages.

    `reached` maps each host name that this node has connected to, to the IP address that it had."""

    def __init__(
        self,
        *,
        controllers: Callable[[], Iterable[Address]],
        reached: Mapping[str, str],
        own_principals: Callable[[], Set[str]],
    ) -> None:
        self._controllers = controllers
        self._reached = reached
        self._own_principals = own_principals
        self._has_warned = False
        # The principal of the last sender that was refused although it had the address of a controller.
        self.refused = ""

    def include(self, session: Session) -> bool:
        """Whether a sender that lacks the permission CLUSTER_ACTION counts as a controller."""
        hosts = [self._reached[host] for host, _ in self._controllers() if host in self._reached]
        if not any(_is_same_machine(host, session.client_host) for host in hosts):
            return False
        if session.principal not in self._own_principals():
            self.refused = session.principal
            return False
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "the controllers connect as %s, which is not in super.users: they are recognised by their addresses. "
                "If they have no authorizer, every client may change topics and settings, because they decide that",
                session.principal,
            )
        return True


def _is_same_machine(one: str, other: str) -> bool:
    return one == other or (is_loopback(one) and is_loopback(other))
