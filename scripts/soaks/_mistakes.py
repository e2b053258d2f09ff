"""The small mistakes that can be made in the functions of a module.

| kind | example |
|---|---|
| comparison | `a < b` becomes `a <= b`, `a == b` becomes `a != b`, `min(a, b)` becomes `a` |
| condition | `a and b` becomes `a`; the condition of an `if` is never true, or always |
| statement | a call, a change of an attribute or item, or an exit is dropped |

Assertions, log lines and the assignments of constructors are left alone.
"""

from __future__ import annotations

import ast
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from hashlib import sha256

KINDS = ("comparison", "condition", "statement")
PROBE = "probe_of_mistakes"

_NEIGHBOURS: dict[type[ast.cmpop], type[ast.cmpop]] = {ast.Lt: ast.LtE, ast.Gt: ast.GtE, ast.Eq: ast.NotEq}
_NEIGHBOURS |= {second: first for first, second in _NEIGHBOURS.items()}
_EXITS = (ast.Return, ast.Raise, ast.Break, ast.Continue)

# The kind, a piece of code, and what replaces it.
_Change = tuple[str, ast.expr | ast.stmt, ast.expr | ast.stmt]


@dataclass(frozen=True, slots=True)
class Mistake:
    """Its `name` stays the same when other lines of its module change."""

    name: str
    kind: str
    path: str
    source: str
    function: str
    old: ast.expr | ast.stmt
    new: ast.expr | ast.stmt

    @property
    def lines(self) -> range:
        return range(self.old.lineno, (self.old.end_lineno or 0) + 1)

    def changed_source(self) -> str:
        lines, text = self.source.encode().splitlines(keepends=True), ast.unparse(self.new)
        before = b"".join(lines[: self.lines[0] - 1]) + lines[self.lines[0] - 1][: self.old.col_offset]
        after = b"".join(lines[self.lines[-1] - 1 :])[self.old.end_col_offset :]
        return before.decode() + (f"({text})" if isinstance(self.new, ast.expr) else text) + after.decode()

    def __str__(self) -> str:
        return f"{self.name} {self.path}:{self.lines[0]}: {ast.unparse(self.old)} -> {ast.unparse(self.new)}"


def mistakes_in(path: str, source: str) -> Iterator[Mistake]:
    seen: Counter[str] = Counter()
    for function, definition in _functions(ast.parse(source).body):
        for kind, old, new in _changes(definition):
            if definition.name == "__init__" and isinstance(old, ast.Assign):
                continue
            key = f"{path} {function} {ast.unparse(old)} {ast.unparse(new)}"
            seen[key] += 1
            yield Mistake(sha256(f"{key} {seen[key]}".encode()).hexdigest()[:8], kind, path, source, function, old, new)


def _functions(body: list[ast.stmt], prefix: str = "") -> Iterator[tuple[str, ast.FunctionDef | ast.AsyncFunctionDef]]:
    for node in body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node.body, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield prefix + node.name, node


def _changes(parent: ast.AST) -> Iterator[_Change]:
    for node in ast.iter_child_nodes(parent):
        if _is_exempt(node):
            continue
        # Dropping all that an `if` does is the same as dropping its condition.
        is_whole_body = isinstance(parent, ast.If) and parent.body == [node] and not parent.orelse
        if isinstance(node, ast.stmt) and _can_be_dropped(node) and not is_whole_body:
            yield "statement", node, ast.Pass()
        yield from _changed_expressions(node)
        yield from _changes(node)


def _is_exempt(node: ast.AST) -> bool:
    if isinstance(node, ast.If):
        return all(map(_is_exempt, node.body + node.orelse))
    if isinstance(node, ast.Expr):
        return ast.unparse(node).startswith(("logger.", "super()"))
    return isinstance(node, ast.Assert | ast.JoinedStr)


def _can_be_dropped(node: ast.stmt) -> bool:
    match node:
        case ast.Expr(value=ast.Call() | ast.Await()) | ast.AugAssign() | ast.Delete():
            return True
        case ast.Assign(targets=targets):  # without a local variable, the next line would just fail
            parts = [part for target in targets for part in ast.walk(target)]
            return not any(isinstance(part, ast.Name) and isinstance(part.ctx, ast.Store) for part in parts)
        case ast.Return(value=value):
            return value is None
    return isinstance(node, _EXITS)


def _changed_expressions(node: ast.AST) -> Iterator[_Change]:
    match node:
        case ast.Compare(left=left, ops=operators, comparators=others):
            for index, operator in enumerate(operators):
                if neighbour := _NEIGHBOURS.get(type(operator)):
                    changed = [*operators[:index], neighbour(), *operators[index + 1 :]]
                    yield "comparison", node, ast.Compare(left, changed, others)
        case ast.Call(func=ast.Name(id="min" | "max"), args=[first, second]):
            for kept in (first, second):
                if not isinstance(kept, ast.Starred):
                    yield "comparison", node, kept
        case ast.BoolOp(op=connective, values=values):
            for dropped in values:
                yield "condition", node, ast.BoolOp(connective, [each for each in values if each is not dropped])
        case ast.If(test=test) | ast.IfExp(test=test):
            if not any(isinstance(part, ast.NamedExpr) for part in ast.walk(test)):
                yield "condition", test, ast.Constant(False)
                if isinstance(node, ast.IfExp) or not isinstance(node.body[-1], _EXITS):
                    yield "condition", test, ast.Constant(True)


def with_probes(source: str, mistakes: Iterable[Mistake]) -> str:
    """The correct code, which reports where `mistakes` would make a difference.

    It calls the global `PROBE(name, value, makes_a_difference)`, which must return the value."""
    probes = defaultdict(list)
    for mistake in mistakes:
        node, difference = _difference(mistake)
        probes[_place(node)].append(f"{PROBE}({mistake.name!r}, {{}}, lambda probed: {difference})")

    class AddProbes(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST | list[ast.AST]:
            calls = probes.get(_place(node), ()) if isinstance(node, ast.expr | ast.stmt) else ()
            node = self.generic_visit(node)
            if calls and isinstance(node, ast.stmt):
                return [*(ast.parse(call.replace("{}", "None", 1)).body[0] for call in calls), node]
            for call in calls:
                node = ast.parse(call.replace("{}", f"({ast.unparse(node)})", 1), mode="eval").body
            return node

    return ast.unparse(AddProbes().generic_visit(ast.parse(source)))


def _difference(mistake: Mistake) -> tuple[ast.expr | ast.stmt, str]:
    """The code to probe, and the condition on its value `probed` without which the mistake changes nothing."""
    match mistake.kind, mistake.old, mistake.new:
        case "condition", old, ast.Constant(value=value) if _is_pure(old):
            return old, "not probed" if value else "probed"
        case "condition", ast.BoolOp(op=connective, values=values), ast.BoolOp(values=kept):
            [dropped] = set(values) - set(kept)
            is_and = isinstance(connective, ast.And)
            if _is_pure(dropped):
                return dropped, f"probed is not {is_and}" if dropped is values[-1] else f"bool(probed) != {is_and}"
            return dropped, "True"
        case "comparison", old, new if _is_pure(old):
            return old, f"probed != ({ast.unparse(new)})"
    return mistake.old, "True"


def _is_pure(node: ast.AST) -> bool:
    """Whether it makes no difference how often the expression is evaluated."""
    return not any(
        isinstance(part, ast.NamedExpr | ast.Await)
        or (isinstance(part, ast.Call) and ast.unparse(part.func) not in ("len", "min", "max", "set", "isinstance"))
        for part in ast.walk(node)
    )


def _place(node: ast.expr | ast.stmt) -> object:
    return type(node), node.lineno, node.col_offset, node.end_lineno, node.end_col_offset
