"""Every route of the console and the schema registry has a row in `support.permissions.route_rows`."""

import ast
import inspect
import re
import textwrap

from support.permissions.route_rows import CONSOLE_ROWS, REGISTRY_ROWS

from millstream.broker.extensions.console import actions, console, pages
from millstream.broker.extensions.schemas import http_port, routes

SEGMENT = "/[^/]+"


def expression_of(pattern):
    """A regular expression for the paths that the pattern of a `case` matches."""
    match pattern:
        case ast.MatchSequence():
            return "".join(map(expression_of, pattern.patterns))
        case ast.MatchValue():
            return f"/{pattern.value.value}"
        case ast.MatchStar():
            return f"({SEGMENT})*"
        case ast.MatchAs(pattern=None):
            return SEGMENT
    raise AssertionError(f"unknown kind of route: {ast.unparse(pattern)}")


def routed_by(function, prefix):
    tree = ast.parse(textwrap.dedent(inspect.getsource(function)))
    cases = [prefix + expression_of(node.pattern) for node in ast.walk(tree) if isinstance(node, ast.match_case)]
    return cases or [f"{prefix}({SEGMENT})?"]


def documented_by(module, method):
    paths = [path for cell in re.findall(r"(?m)^\| (/[^|]*) \|", module.__doc__) for path in cell.split(", ")]
    return [f"{method} " + re.sub(r"/[A-Z.]+", SEGMENT, path).rstrip("/") for path in paths]


def without_row(expressions, rows):
    targets = [row.target.partition("?")[0].rstrip("/") for row in rows]
    return [each for each in expressions if not any(re.fullmatch(each, target) for target in targets)]


def test_every_route_of_the_console_has_a_row():
    found = documented_by(console, "GET") + documented_by(actions, "POST")
    found += routed_by(actions.change, "POST ") + routed_by(actions._change_topic, f"POST /topics{SEGMENT}")
    found += [f"POST /access/{'/'.join(path)}" for path in actions.ACCESS]
    shown = [each.rstrip("/") for each in routed_by(pages, "GET ")]

    assert "GET /access/acl" in shown
    assert without_row(found + shown, CONSOLE_ROWS) == []


def test_every_route_of_the_registry_has_a_row():
    found = routed_by(http_port.server_metadata, "GET ") + routed_by(routes._by_id, f"GET /schemas/ids{SEGMENT}")
    for method in ("GET", "POST", "PUT", "DELETE"):
        found += routed_by(getattr(routes, f"_{method.lower()}"), f"{method} ")

    assert without_row(found, REGISTRY_ROWS) == []
