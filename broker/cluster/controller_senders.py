"""How a broker without the controller role decides that a sender of Raft messages is one of its controllers.

Brokers fetch the metadata log, so their ACLs need not allow the controllers anything. But a controller up to 0.5.0
connects to the broker, and the broker's authorizer may not allow its principal. The broker still accepts the sender if
two conditions hold:

- The sender has the IP address at which this broker has reached a controller.
- The sender has the principal with which this broker itself connects to controllers. Without logins and TLS, that is
  User:ANONYMOUS. With TLS but no login, no sender is accepted, because the controllers may demand a client certificate
  that the sender lacks.

This gives the sender little new power. With this broker's principal, it could already act as this broker at the
controllers, unless a firewall or an ACL refuses its address there.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Set

from millstream.broker.hosts import is_loopback
from millstream.broker.network import Address
from millstream.broker.request import Session

logger = logging.getLogger(__name__)


class ControllerSenders:
    """Recognises the controllers among the senders of Raft messages.

    `reached` has the IP address of each host name that this node has connected to."""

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
        """Whether to accept a sender of Raft messages as a controller, although it lacks the permission CLUSTER_ACTION.

        The sender must connect from a controller's IP address, and have one of this broker's own principals."""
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
