"""An HTTP server on loopback that sends prepared bytes."""

import socket
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer

from millstream.broker.text.hosts import host_text


def answer(content=b"{}", status="200 OK", header="Server: test"):
    return f"HTTP/1.1 {status}\r\n{header}\r\nContent-Length: {len(content)}\r\n\r\n".encode() + content


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(self)
        with suppress(OSError):
            self.wfile.write(self.server.answers.pop(0))

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = do_CONNECT = respond


class Ipv6Server(HTTPServer):
    address_family = socket.AF_INET6


@contextmanager
def serving(*answers, tls=None, host="127.0.0.1"):
    """A server that sends these bytes, one answer for each request."""
    with (Ipv6Server if ":" in host else HTTPServer)((host, 0), Handler) as server:
        server.answers, server.requests = list(answers), []
        server.url = f"{'https' if tls else 'http'}://{host_text(host)}:{server.server_port}"
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
