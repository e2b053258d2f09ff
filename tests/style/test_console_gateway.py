"""The console's pages reach the cluster only through `console/gateway/`, which knows their visitor."""

from __future__ import annotations

import ast
from collections.abc import Iterator

from style.source_files import SourceFile, product_files

CONSOLE = "broker/extensions/console/"
# These lead to the node or to its login.
FORBIDDEN_MODULES = tuple(
    f"millstream.broker.{name}"
    for name in (
        "handler_support",
        "extensions.mirrors.own_client",
        "extensions.http_logins",
        "extensions.admin.safe_to_stop",
        "handlers",
        "request",
        "node",
        "extensions.admin.own_node",
        "client.connection",
    )
)
# It has only constants, and functions that need a connection.
HARMLESS_MODULE = "millstream.broker.handler_support.end_offsets"
FORBIDDEN_NAMES = {"Bootstrap", "Visitor", "Permissions", "PeerConnection"}
FORBIDDEN_ATTRIBUTES = {"services", "ask_registry"}


def test_pages_have_no_way_to_the_cluster_but_the_gateway() -> None:
    pages = [file for file in product_files() if file.name.startswith(CONSOLE) and "/gateway/" not in file.name]
    assert pages
    assert [f"{file.name}:{node.lineno}" for file in pages for node in other_ways(file)] == []


def other_ways(file: SourceFile) -> Iterator[ast.stmt | ast.expr]:
    """Imports of the node's parts, connections and visitors that a page makes itself, and private attributes."""
    for node in ast.walk(file.tree):
        match node:
            case ast.Import(names=names) if any(each.name.startswith("millstream") for each in names):
                yield node
            case ast.ImportFrom(module=str(module), names=names) if module != HARMLESS_MODULE:
                if any(f"{module}.{each.name}".startswith(FORBIDDEN_MODULES) for each in names):
                    yield node
            case ast.Call(func=ast.Name(id=name)) if name in FORBIDDEN_NAMES:
                yield node
            case ast.Attribute(attr=name) if name in FORBIDDEN_ATTRIBUTES:
                yield node
            case ast.Attribute(value=owner, attr=name) if name.startswith("_") and not name.startswith("__"):
                if ast.unparse(owner) != "self":
                    yield node
