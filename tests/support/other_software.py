"""Millstream's client under another software name, because the faults of `millstream.Cluster` spare its own."""

import sys

from millstream.broker.client.client import Client
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse

_connect = Client._new_connection


class OtherSoftware(Client):
    def _new_connection(self, address):
        connection = _connect(self, address)
        request = ApiVersionsRequest(client_software_name="other", client_software_version="0")
        connection.send(request, ApiVersionsResponse, max_version=3)
        return connection


def run_command():
    """The command line under that name, for a process of its own."""
    Client._new_connection = OtherSoftware._new_connection
    sys.exit(run(sys.argv[1:]))
