"""The TCP proxy of all tests with real nodes. It stands between two nodes, or between clients and a node.

A test can cut a link between nodes: data then waits, without an error. A subclass can inspect, delay and answer
requests, in `on_request`. Each direction of a connection has a thread, so that code may block.
"""

from __future__ import annotations

import queue
import re
import socket
import struct
import threading
from contextlib import contextmanager, suppress
from itertools import count
from typing import NamedTuple

from millstream.protocol.headers import decode_request_header
from support.processes.ports import free_ports

HOST = "127.0.0.1"
PROBE_INTERVAL_S = 0.05
CHUNK_BYTES = 1 << 16
# The client id of a connection's first request tells which node has opened it.
# Apache Kafka uses `broker-1`, `raft-client-1` and the bare number.
_CLIENT_ID_OF_NODE = re.compile(r"(?:(?:broker|raft|raft-client|joiner|finder)-)?(\d+)")


class Flow(NamedTuple):
    """One direction of a connection. `port` is that of the node which has accepted it."""

    sender: int
    receiver: int
    port: int
    connection_number: int


class Proxy:
    def __init__(self):
        # By port of the proxy: its socket, and the id of the node (0 for a port of clients) with its port.
        self.open_ports, self._targets = {}, {}
        self._sockets, self._numbers = set(), count(1)
        self._rules, self._rules_changed = [], threading.Condition()
        self._closed = threading.Event()
        # The ports of `follow`, by the port of their node.
        self._following = {}

    def on_request(self, connection, request):
        """Later requests of the connection wait until this returns. An OSError closes the connection."""
        connection.forward(request)

    def listen(self, target_port, *, port=0, node_id=0):
        """Returns a port that leads to `target_port`. With `node_id`, other nodes use it, and its data can be held."""
        port = port or free_ports(1)[0]
        self._targets[port] = node_id, target_port
        self._open(port)
        return port

    def follow(self, target_port, *, port):
        """Listen only while the node does. Clients treat a refused connection differently from one that is closed."""

        def watch():
            while not self._closed.wait(PROBE_INTERVAL_S):
                try:
                    probe = socket.create_connection((HOST, target_port))
                except OSError:
                    self._refuse(port)
                    continue
                with self._owning(probe):
                    if port not in self.open_ports:
                        self.listen(target_port, port=port)
                    probe.recv(1)  # until the node goes away
            self._refuse(port)

        self._following[target_port] = port
        _start_thread(watch)

    def close(self):
        self._closed.set()
        for port in list(self.open_ports):
            self._refuse(port)
        self.close_connections()
        self._set_rules([])

    def close_connections(self):
        for each in list(self._sockets):
            _shut_down(each)

    # --- links between nodes ---

    @contextmanager
    def refusing(self, node_id):
        """Refuse new connections to a node until the block ends, as its host does while its process is dead."""
        ports = [port for port, target in self._targets.items() if target[0] == node_id]
        for port in ports:
            self._refuse(port)
        try:
            yield
        finally:
            for port in ports:
                self._open(port)

    def cut(self, node_id, *others):
        """Hold back all data between `node_id` and the others, in both directions, until the block ends."""
        pairs = [{node_id, other} for other in others]
        return self.holding(lambda flow: {flow.sender, flow.receiver} in pairs)

    @contextmanager
    def holding(self, rule):
        """Hold back the data between two nodes for whose `Flow` the rule is true, until the block ends."""
        self._set_rules([*self._rules, rule])
        try:
            yield
        finally:
            self._set_rules([each for each in self._rules if each is not rule])

    def forget_connections(self):
        """As a firewall that has lost its table: the open connections stay silent for ever, and new ones work."""
        number = next(self._numbers)
        self._set_rules([*self._rules, lambda flow: flow.connection_number < number])

    def _set_rules(self, rules):
        with self._rules_changed:
            self._rules = rules
            self._rules_changed.notify_all()

    def wait_until_open(self, flow):
        if self._rules and flow.sender != flow.receiver:
            with self._rules_changed:
                self._rules_changed.wait_for(lambda: not any(rule(flow) for rule in self._rules))

    # --- sockets ---

    def _open(self, port):
        def accept():
            with suppress(OSError), listener:
                while True:
                    _start_thread(self._serve, listener.accept()[0], *self._targets[port])

        listener = self.open_ports[port] = socket.create_server((HOST, port), backlog=socket.SOMAXCONN)
        _start_thread(accept)

    def _refuse(self, port):
        if listener := self.open_ports.get(port):
            _shut_down(listener)
            listener.close()
            self.open_ports.pop(port, None)

    @contextmanager
    def _owning(self, connected):
        """Yields a reader of the socket. The end of the connection ends the block."""
        self._sockets.add(connected)
        with suppress(OSError), connected, connected.makefile("rb", CHUNK_BYTES) as reader:
            yield reader
        self._sockets.discard(connected)

    def _serve(self, client, node_id, target_port):
        with self._owning(client) as requests:
            request, sender = b"", node_id
            if node_id:
                request = _read_frame(requests)
                if found := _CLIENT_ID_OF_NODE.match(decode_request_header(memoryview(request))[0].client_id or ""):
                    sender = int(found[1])
            flow = Flow(sender, node_id, target_port, next(self._numbers))
            self.wait_until_open(flow)
            node = self._connect(client, target_port)
            with self._owning(node) as responses:
                connection = Connection(self, flow, client, node)
                responding = _start_thread(connection.pass_responses, responses)
                try:
                    while True:
                        self.on_request(connection, request or _read_frame(requests))
                        request = b""
                finally:
                    connection.end(node)
                    responding.join()

    def _connect(self, client, target_port):
        try:
            return socket.create_connection((HOST, target_port))
        except ConnectionRefusedError:
            # A stopping node keeps the probe of `follow` for a while. Its host would reset this client, and not
            # close it, which some clients take for a wrong security protocol.
            if port := self._following.get(target_port):
                self._refuse(port)
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            raise


class Connection:
    """Requests and responses are bytes without their size. `write` may be replaced, to slow both directions down."""

    def __init__(self, proxy, flow, client, node):
        self.client, self.node = client, node
        self.write = socket.socket.sendall
        self._proxy = proxy
        self._flows = {node: flow, client: flow._replace(sender=flow.receiver, receiver=flow.sender)}
        # What gets a response instead of the client, by correlation id.
        self._receivers = {}
        self._answers = queue.SimpleQueue()
        for each in (client, node):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def forward(self, request, on_response=None):
        """`on_response` gets the response instead of the client."""
        if on_response is not None:
            self._receivers[request[4:8]] = on_response
        self._send(self.node, len(request).to_bytes(4) + request)

    def ask(self, request):
        """Returns the node's response, which the client does not get."""
        self.forward(request, self._answers.put)
        if (response := self._answers.get()) is None:
            raise ConnectionResetError
        return response

    def respond(self, response):
        self._send(self.client, len(response).to_bytes(4) + response)

    def end(self, side):
        """Close the connection of the client or of the node. A cut link holds that back, too."""
        self._proxy.wait_until_open(self._flows[side])
        _shut_down(side)

    def _send(self, side, data):
        self._proxy.wait_until_open(self._flows[side])
        self.write(side, data)

    def pass_responses(self, responses):
        """They are passed on in parts, so that a response can break off as without a proxy."""
        with suppress(OSError):
            while True:
                head = _read(responses, 8)  # size and correlation id
                left = int.from_bytes(head[:4]) - 4
                if receiver := self._receivers.pop(head[4:], None):
                    receiver(head[4:] + _read(responses, left))
                    continue
                while head or left:
                    part = responses.read1(min(left, CHUNK_BYTES))
                    if left and not part:
                        raise ConnectionResetError
                    self._send(self.client, head + part)
                    head, left = b"", left - len(part)
        self._answers.put(None)
        self.end(self.client)


def _read_frame(reader):
    return _read(reader, int.from_bytes(_read(reader, 4)))


def _read(reader, size):
    if len(data := reader.read(size)) < size:
        raise ConnectionResetError
    return data


def _shut_down(each):
    with suppress(OSError):
        each.shutdown(socket.SHUT_RDWR)


def _start_thread(work, *arguments):
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread
