"""Decides whether the process of another node has ended, long before its session expires. That needs two witnesses:

1. Its address refuses connections. Alone, that may be a firewall, or a proxy that restarts.
2. The connections that it has made to this node have ended.

A proxy that restarts can cause both, if it is in front of both nodes or also carries outgoing connections. So neither
counts where a proxy is in between. It shows in that the two ends of a connection report different source ports.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.metadata_log.own_node import ConnectionObserver
from millstream.broker.network import Address
from millstream.broker.network.request import Session

# A connection that is silent for this long counts as ended. A host that loses power closes none.
ABANDONED_S = 30.0


@dataclass(slots=True)
class _Node:
    refuses: bool = False
    is_lost: bool = False
    # When each of its open connections to this node last had a request, by its source.
    heard_s: dict[Address, float] = field(default_factory=dict)
    # Whether the last connection to it, and the last from it, passed a proxy. None while that is unknown.
    is_reached_by_proxy: bool | None = None
    sends_by_proxy: bool | None = None

    @property
    def has_proxy(self) -> bool:
        return bool(self.is_reached_by_proxy or self.sends_by_proxy)


class Witnesses:
    """Calls `peer_lost` when both witnesses agree, and `peer_connected` when one of them takes it back."""

    def __init__(self, observer: ConnectionObserver, now_s: Callable[[], float]) -> None:
        self._observer = observer
        self._now_s = now_s
        self._nodes: dict[int, _Node] = {}

    def refused(self, node_id: int) -> None:
        self._node(node_id).refuses = True
        self._judge(node_id)

    def forget_refusal(self, node_id: int) -> None:
        """The node has accepted a connection, or this node tries no more."""
        node = self._node(node_id)
        node.refuses = node.is_lost = False

    def answered(self, node_id: int, source_port: int, seen_port: int) -> None:
        """The node has seen a request come from `seen_port`. A port is 0 if it is unknown."""
        node = self._node(node_id)
        if source_port and seen_port and node.is_reached_by_proxy != (source_port != seen_port):
            node.is_reached_by_proxy = source_port != seen_port
            self._judge_all()

    def heard_from(self, node_id: int, session: Session, source_port: int) -> None:
        """The node has sent a request. `source_port` is 0 if it does not name it."""
        node, source = self._node(node_id), (session.client_host, session.client_port)
        is_new = source not in node.heard_s
        node.heard_s[source] = self._now_s()
        if is_new:
            session.when_disconnected((self, node_id), partial(self._disconnected, node_id, source))
            node.refuses = False  # that may have been before its start
            self._judge(node_id)
        if source_port and node.sends_by_proxy != (source_port != session.client_port):
            node.sends_by_proxy = source_port != session.client_port
            self._judge_all()

    def is_behind_proxy(self, node_id: int) -> bool:
        """If that is unknown, the node is taken to be like the others."""
        node = self._node(node_id)
        if node.is_reached_by_proxy is None and node.sends_by_proxy is None:
            return any(each.has_proxy for each in self._nodes.values())
        return node.has_proxy

    def _disconnected(self, node_id: int, source: Address) -> None:
        self._nodes[node_id].heard_s.pop(source, None)
        self._judge(node_id)

    def _judge_all(self) -> None:
        for node_id in list(self._nodes):
            self._judge(node_id)

    def _judge(self, node_id: int) -> None:
        node, now_s = self._nodes[node_id], self._now_s()
        is_connected = any(now_s - heard_s < ABANDONED_S for heard_s in node.heard_s.values())
        was_lost, node.is_lost = node.is_lost, node.refuses and not is_connected and not self.is_behind_proxy(node_id)
        if node.is_lost and not was_lost:
            self._observer.peer_lost(node_id)
        elif was_lost and not node.is_lost:
            self._observer.peer_connected(node_id)

    def _node(self, node_id: int) -> _Node:
        return self._nodes.get(node_id) or self._nodes.setdefault(node_id, _Node())
