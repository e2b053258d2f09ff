"""Front ends change a cluster only through `broker/operations/`, so that each rule has one home.

A request counts as a change unless its API is listed here, so a new API cannot be forgotten.
"""

import ast

from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.messages import REQUESTS
from style.source_files import product_files

FRONT_ENDS = (
    "broker/tools/cli/",
    "broker/tools/testing/",
    "broker/extensions/console/",
    "broker/extensions/setup/",
    "broker/setup/",
)
READING_PREFIXES = ("DESCRIBE_", "LIST_", "SASL_")
READING = {
    ApiKey.API_VERSIONS,
    ApiKey.CONSUMER_GROUP_DESCRIBE,
    ApiKey.FETCH,
    ApiKey.FIND_COORDINATOR,
    ApiKey.METADATA,
    ApiKey.OFFSET_FETCH,
    ApiKey.OFFSET_FOR_LEADER_EPOCH,
    ApiKey.SHARE_GROUP_DESCRIBE,
    ApiKey.STREAMS_GROUP_DESCRIBE,
}
# One key carries both questions and changes, so it cannot tell them apart.
MIXED = {PrivateApiKey.APPLIED_SETUP, PrivateApiKey.MIRRORS, PrivateApiKey.SCHEMA_REGISTRY}
# These are ordinary clients, which have nothing to plan: `consume --group`, and the producer of seed data.
CLIENTS = {"GroupConsumer", "write_once"}


def test_front_ends_send_no_request_that_changes_something():
    senders = senders_of_changes() - CLIENTS
    # The console's gateway only checks the requests of others.
    files = [file for file in product_files() if file.name.startswith(FRONT_ENDS) and "/gateway/" not in file.name]

    found = {(file.name, name) for file in files for name in imported_names(file) & senders}

    assert {"delete_topics", "alter_configs", "Producer", "UpdateFeaturesRequest"} <= senders
    assert not found


def test_front_ends_send_no_command_to_a_mirror():
    files = [file for file in product_files() if file.name.startswith(FRONT_ENDS)]

    imports = [(file.name, node) for file in files for node in file.nodes if isinstance(node, ast.ImportFrom)]
    of_mirrors = [(name, node) for name, node in imports if node.module == "millstream.broker.client.mirrors"]

    assert of_mirrors
    assert not [name for name, node in of_mirrors for alias in node.names if alias.name == "send_command"]


def senders_of_changes():
    """The changing requests, and the functions and classes of `client/` and `wire/` that use one, also indirectly."""
    keys = [key for key in (*ApiKey, *PrivateApiKey) if key in REQUESTS and key not in READING | MIXED]
    senders = {REQUESTS[key].__name__ for key in keys if not key.name.startswith(READING_PREFIXES)}
    files = [file for file in product_files() if file.name.startswith(("broker/client/", "broker/wire/"))]
    uses = [
        (definition.name, {node.id for node in ast.walk(definition) if isinstance(node, ast.Name)})
        for file in files
        for definition in file.tree.body
        if isinstance(definition, ast.FunctionDef | ast.ClassDef)
    ]
    while more := {name for name, used in uses if used & senders} - senders:
        senders |= more
    return senders


def imported_names(file):
    packages = ("millstream.protocol", "millstream.broker.client", "millstream.broker.wire")
    imports = [node for node in file.nodes if isinstance(node, ast.ImportFrom) and node.module.startswith(packages)]
    return {alias.name for node in imports for alias in node.names}
