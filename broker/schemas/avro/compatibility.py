"""Whether a reader with one Avro schema can read what was written with another.

The rules and messages are those of Avro's SchemaCompatibility in Java, which Confluent's registry uses.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from millstream.broker.schemas.avro.schema import PRIMITIVES, AvroField, AvroType
from millstream.broker.schemas.expansion import Expansion

# Which writer types a reader of another primitive type accepts.
_PROMOTIONS = {
    "long": {"int"},
    "float": {"int", "long"},
    "double": {"int", "long", "float"},
    "bytes": {"string"},
    "string": {"bytes"},
}
# A comparison gives up after this many problems. They can multiply, because a type's problems count at each use of it.
PROBLEMS_MAX = 100_000
_Path = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AvroProblem:
    """One incompatibility of two Avro schemas.

    `kind` is Avro's name, such as MISSING_UNION_BRANCH, or AMBIGUOUS_FIELD where Avro throws an exception."""

    kind: str
    path: _Path
    detail: str

    @property
    def location(self) -> str:
        return "/" + "/".join(self.path)


def avro_problems(reader: AvroType, writer: AvroType) -> list[AvroProblem]:
    """The incompatibilities of two Avro schemas.

    Empty if the reader can read all data of the writer. Raises ValueError for more than `PROBLEMS_MAX` problems."""
    return _Comparison().compare(reader, writer, ())


class _Comparison:
    def __init__(self) -> None:
        # Cached results by the `id` of reader and writer. None marks a pair that is still being compared, so that a
        # recursive reference to it counts as compatible.
        self._results: dict[tuple[int, int], list[AvroProblem] | None] = {}
        # By the `id` of a union: its named branches.
        self._branches: dict[int, dict[str, AvroType]] = {}
        self._problem_count = 0
        self._expansion = Expansion("the schemas have too many differences")

    def compare(self, reader: AvroType, writer: AvroType, path: _Path) -> list[AvroProblem]:
        pair = (id(reader), id(writer))
        if pair not in self._results:
            self._results[pair] = None
            self._results[pair] = self._compare(reader, writer, path)
        problems = self._results[pair] or []
        self._problem_count += len(problems)
        if self._problem_count > PROBLEMS_MAX:
            raise ValueError("the schemas have too many differences")
        self._expansion.add(sum([len(each.detail) + len(each.location) for each in problems]))
        return problems

    def _compare(self, reader: AvroType, writer: AvroType, path: _Path) -> list[AvroProblem]:
        if reader.kind == "union" and writer.kind == "union":
            return [
                _missing_branch(branch, (*path, str(index)))
                for index, branch in enumerate(writer.branches)
                if self.compare(reader, branch, (*path, str(index)))
            ]
        if reader.kind == writer.kind:
            return self._compare_same_kind(reader, writer, path)
        if writer.kind == "union":
            return [
                problem
                for index, branch in enumerate(writer.branches)
                for problem in self.compare(reader, branch, (*path, str(index)))
            ]
        if reader.kind == "union":
            if any(not self.compare(branch, writer, ()) for branch in self._branches_for(reader, writer)):
                return []
            return [_missing_branch(writer, path)]
        if writer.kind in _PROMOTIONS.get(reader.kind, ()):
            return []
        types = f"reader type: {_type_name(reader)} not compatible with writer type: {_type_name(writer)}"
        return [AvroProblem("TYPE_MISMATCH", path, types)]

    def _branches_for(self, union: AvroType, writer: AvroType) -> Iterator[AvroType]:
        """The branch with the writer's name comes first, because the problems of others count towards the limits."""
        if id(union) not in self._branches:
            self._branches[id(union)] = {each.name: each for each in union.branches if each.name}
        if (first := self._branches[id(union)].get(writer.name)) is not None:
            yield first
        yield from (each for each in union.branches if each is not first)

    def _compare_same_kind(self, reader: AvroType, writer: AvroType, path: _Path) -> list[AvroProblem]:
        if reader.kind in PRIMITIVES:
            return []
        if reader.items is not None and writer.items is not None:
            return self.compare(reader.items, writer.items, (*path, "items" if reader.kind == "array" else "values"))
        problems = []
        if _short_name(reader) != _short_name(writer) and writer.name not in reader.aliases:
            problems.append(AvroProblem("NAME_MISMATCH", (*path, "name"), f"expected: {writer.name}"))
        if reader.kind == "fixed":
            if reader.size != writer.size:
                sizes = f"expected: {writer.size}, found: {reader.size}"
                problems.append(AvroProblem("FIXED_SIZE_MISMATCH", (*path, "size"), sizes))
        elif reader.kind == "enum":
            missing = sorted(set(writer.symbols) - set(reader.symbols))
            if missing and reader.default not in reader.symbols:
                problems.append(AvroProblem("MISSING_ENUM_SYMBOLS", (*path, "symbols"), f"[{', '.join(missing)}]"))
        else:
            by_name = {field.name: field for field in writer.fields}
            for index, field in enumerate(reader.fields):
                problems += self._compare_field(field, writer, by_name, (*path, "fields", str(index)))
        return problems

    def _compare_field(
        self, field: AvroField, writer: AvroType, by_name: Mapping[str, AvroField], path: _Path
    ) -> list[AvroProblem]:
        """Compare one field of the reader with the writer. `by_name` has the fields of the writer."""
        written = [by_name[name] for name in dict.fromkeys((field.name, *field.aliases)) if name in by_name]
        if len(written) > 1:
            return [AvroProblem("AMBIGUOUS_FIELD", path, f"{field.name} and its aliases match several fields")]
        if written:
            return self.compare(field.type, written[0].type, (*path, "type"))
        if field.has_default:
            return []
        if field.type.kind == "enum" and field.type.default is not None:
            # The writer lacks the field. Java then compares the enum with the writer's whole record, which always
            # reports a mismatch. Do the same, to give the same message.
            return self.compare(field.type, writer, (*path, "type"))
        return [AvroProblem("READER_FIELD_MISSING_DEFAULT_VALUE", path, field.name)]


def _missing_branch(writer: AvroType, path: _Path) -> AvroProblem:
    return AvroProblem("MISSING_UNION_BRANCH", path, f"reader union lacking writer type: {_type_name(writer)}")


def _type_name(node: AvroType) -> str:
    return "RECORD" if node.kind == "error" else node.kind.upper()


def _short_name(node: AvroType) -> str:
    return node.name.rpartition(".")[2]
