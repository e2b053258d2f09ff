"""What the names in a .proto file mean, and the well-known files that need no reference.

As in Confluent's registry, a file can use everything that it or any of its references defines, and all well-known
types, with or without an import.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from millstream.broker.schemas.expansion import Expansion, limits
from millstream.broker.schemas.protobuf.options import META, META_NAMES
from millstream.broker.schemas.protobuf.parser import parse_proto
from millstream.broker.schemas.protobuf.tree import Block, Field, Import, within

# The full names that are tried for one schema may always have this many characters. A long name counts at each use.
NAME_CHARACTERS_MIN = 100_000_000
# What a use of a name counts besides its length.
USE_CHARACTERS = 50
# The names may always be this many times as long as the files, whose syntax trees take more memory than that.
EXPANSION_FACTOR = 12

_EXTENSIONS = "\n".join(
    [f"extend google.protobuf.{options} {{ Meta {name} = {META}; }}" for options, name in META_NAMES.items()]
)
_CONFLUENT_FILES = {
    "confluent/meta.proto": f"""syntax = "proto3";
package confluent;
import "google/protobuf/descriptor.proto";
message Meta {{ string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }}
message Rule {{ string name = 1; string doc = 2; string expr = 3; string sql = 4; }}
{_EXTENSIONS}
""",
    "confluent/type/decimal.proto": """syntax = "proto3";
package confluent.type;
message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }
""",
    "confluent/type/variant.proto": """syntax = "proto3";
package confluent.type;
message Variant { bytes metadata = 1; bytes value = 2; }
""",
    "confluent/types/decimal.proto": 'syntax = "proto3"; import public "confluent/type/decimal.proto";',
}
# The folders of Google's files, each with the Python package that has their texts and the path within it.
_GOOGLE_FOLDERS = {"google/protobuf": ("grpc_tools", "_proto/google/protobuf"), "google/type": ("google.type", "")}


class Definition(NamedTuple):
    """A message, an enum or an extension field. `name` is the full name without a leading dot."""

    name: str
    file: str
    node: Block | Field


# By the class of the node, and the full name.
_Definitions = dict[tuple[type, str], Definition]


class Names:
    """The definitions that the file `main` can use. `files` has it and its references, by name.

    It counts its work, so each pass over a file needs its own. The methods raise ValueError if the names are too
    long."""

    def __init__(self, files: Mapping[str, Block], main: str, source_characters: int = 0) -> None:
        self._files = dict(files)
        self._definitions: _Definitions = {}
        self._characters = 0
        self._characters_max = max(NAME_CHARACTERS_MIN, limits.built_characters)
        # Counts what the pass keeps in memory.
        self.expansion = Expansion(
            "its names are too long, or are used too often",
            max(limits.built_characters, EXPANSION_FACTOR * source_characters),
        )
        imported = [each.name for file in files.values() for each in file.all(Import)]
        for name in dict.fromkeys([main, *imported, *files]):
            if (file := self.file(name)) is not None:
                self._add(name, file, file.name)

    def file(self, name: str) -> Block | None:
        if name in self._files:
            return self._files[name]
        return _known_file(name) if name in _known_paths() or name in _CONFLUENT_FILES else None

    def is_known_file(self, name: str) -> bool:
        """Whether `name` means a well-known file, and not a reference."""
        return name not in self._files and self.file(name) is not None

    def type_named(self, name: str, scope: str) -> Definition | None:
        """The message or enum that `name` means in the package or message `scope`."""
        return self._find(Block, name, scope)

    def extension_named(self, name: str, scope: str) -> Definition | None:
        return self._find(Field, name, scope)

    def _find(self, kind: type, name: str, scope: str) -> Definition | None:
        found = self._search(self._definitions, kind, name, scope)
        if found is None and any(word in f"{scope}.{name}" for word in ("google.", "confluent.")):
            found = self._search(_known_definitions(), kind, name, scope)
        self.expansion.add(USE_CHARACTERS + len(name if found is None else found.name))
        return found

    def _search(self, definitions: _Definitions, kind: type, name: str, scope: str) -> Definition | None:
        if name.startswith("."):
            return definitions.get((kind, name[1:]))
        while (found := definitions.get((kind, self._full_name(scope, name)))) is None and scope:
            scope = scope.rpartition(".")[0]
        return found

    def _add(self, file: str, block: Block, scope: str) -> None:
        # A pool of descriptors has the full name of every member.
        self.expansion.add(len(scope) * len(block.members))
        for inner in block.blocks("oneof", "extend", "service"):
            self.expansion.add((len(scope) + len(inner.name)) * len(inner.members))
        for field in [each for extend in block.blocks("extend") for each in extend.all(Field)]:
            name = self._full_name(scope, field.name)
            self._definitions.setdefault((Field, name), Definition(name, file, field))
        for inner in block.types():
            name = self._full_name(scope, inner.name)
            self._definitions.setdefault((Block, name), Definition(name, file, inner))
            self._add(file, inner, name)

    def _full_name(self, scope: str, name: str) -> str:
        self._characters += len(scope) + len(name)
        if self._characters > self._characters_max:
            raise ValueError("its names are too long")
        return within(scope, name)


@cache
def _known_definitions() -> _Definitions:
    names = [*_CONFLUENT_FILES, *_known_paths()]
    return Names({name: _known_file(name) for name in names}, names[0])._definitions


@cache
def _known_file(name: str) -> Block:
    return parse_proto(_CONFLUENT_FILES.get(name) or _known_paths()[name].read_text(encoding="utf-8"))


@cache
def _known_paths() -> dict[str, Path]:
    """Google's files by name. Those in `google/type` need the package `googleapis-common-protos`."""
    paths = {}
    for prefix, (module, inner) in _GOOGLE_FOLDERS.items():
        package = find_spec(module)
        for folder in [Path(each, inner) for each in (package and package.submodule_search_locations) or ()]:
            for path in sorted(folder.rglob("*.proto")):
                paths[f"{prefix}/{path.relative_to(folder).as_posix()}"] = path
    return paths
