"""Protobuf schemas: compiled by protoc, and the canonical text.

A client sends either the text of a .proto file or, as the clients for Python and Go do, its descriptor in Base64. Both
are stored as text without comments, in the layout of Confluent's registry.

protoc runs in a process of its own, because it only reads files and prints its errors. It takes a tenth of a second.
"""

from __future__ import annotations

import base64
import binascii
import re
import subprocess
import sys
import tempfile
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from importlib.util import find_spec
from itertools import pairwise
from pathlib import Path, PurePosixPath
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.message import DecodeError

from millstream.broker.extensions.schemas.protobuf_options import META, META_NAMES
from millstream.broker.extensions.schemas.protobuf_text import text_of_descriptor

COMPILE_TIMEOUT_S = 10.0
_MAIN_FILE = "schema.proto"
_WARNING = re.compile(r"^(?:WARNING: All log|W\d{4} |.*: warning: )")
_META_OPTION = re.compile(r"\(\.?confluent\.\w+_meta\)")
_UNKNOWN_META = re.compile(f'Option "{_META_OPTION.pattern}')
_META_IMPORT = re.compile(r"""import (?:\w+ )?["']confluent/meta\.proto""")

_TOKEN = re.compile(
    r"""(?P<skipped>\s+|//[^\n]*|/\*.*?\*/)|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|(?P<open>/\*|["'])|"""
    r"""\.?\d[\w.]*(?:(?<=[eE])[+-]\d+)?|\.?[\w.]+|.""",
    re.DOTALL,
)
# For formatting, statements are grouped by their first word, with an empty line wherever the group changes. Unlisted
# ones are in the group _DEFINITIONS in a file, and _FIELDS in a message.
_FILE_GROUPS = {"syntax": 0, "edition": 0, "package": 0, "import": 1, "option": 2, "extend": 4, "service": 5}
_MESSAGE_GROUPS = {
    "reserved": 0, "option": 1, "oneof": 3, "extensions": 5, "extend": 6, "message": 7, "enum": 7
}  # fmt: skip
_DEFINITIONS, _FIELDS = 3, 2


@dataclass(frozen=True, slots=True)
class ProtobufSchema:
    """A compiled Protobuf schema. `files` has the descriptors of all files by name: `file`, and what it imports."""

    text: str
    file: Any
    files: Mapping[str, Any]

    def is_same(self, other: ProtobufSchema) -> bool:
        return bool(self.file == other.file)

    def in_format(self, name: str) -> str | None:
        return self.serialized() if name == "serialized" else None

    def serialized(self) -> str:
        """The descriptor as clients for Python expect it."""
        return base64.b64encode(self.file.SerializeToString(deterministic=True)).decode()


def parse_protobuf(text: str, references: Mapping[str, str]) -> ProtobufSchema:
    """Compile a Protobuf schema.

    `references` are the texts of imported schemas by the name of the import. Raises ValueError with the reason."""
    descriptor = decode_descriptor(text)
    canonical = format_proto(text if descriptor is None else text_of_descriptor(descriptor))
    try:
        files = _compile(canonical, references)
    except ValueError as error:
        if not _UNKNOWN_META.search(str(error)):
            raise
        # Kafka Connect's converter uses Confluent's options without their import, and Confluent's registry accepts it.
        files = _compile(_with_meta(canonical), {name: _with_meta(each) for name, each in references.items()})
    return ProtobufSchema(canonical, files[_MAIN_FILE], files)


def _with_meta(text: str) -> str:
    """The text with an import of confluent/meta.proto, if it uses Confluent's options without importing them.

    The import is added at the end, so that protoc's errors have the original line numbers."""
    is_needed = _META_OPTION.search(text) and not _META_IMPORT.search(text)
    return f'{text}\nimport "confluent/meta.proto";\n' if is_needed else text


def decode_descriptor(text: str) -> Any:
    """Decode a file descriptor in Base64. None if `text` is something else, such as the source of a .proto file."""
    try:
        return FileDescriptorProto.FromString(base64.b64decode(text, validate=True))
    except (binascii.Error, DecodeError, ValueError):
        return None


def _compile(text: str, references: Mapping[str, str]) -> dict[str, Any]:
    listed = {**references, _MAIN_FILE: text}
    with tempfile.TemporaryDirectory(prefix="millstream-schema-") as directory:
        for name, content in {**known_files(listed.values()), **listed}.items():
            parts = PurePosixPath(name).parts
            if not parts or name.startswith("/") or ".." in parts or "\\" in name or "\0" in name:
                raise ValueError(f"{name!r} is not a name that a schema can import")
            path = Path(directory, *parts)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content, encoding="utf-8")
        output = Path(directory, "descriptors")
        command = [sys.executable, "-m", "grpc_tools.protoc", f"-I{directory}", "--include_imports"]
        try:
            finished = subprocess.run(
                [*command, f"--descriptor_set_out={output}", _MAIN_FILE],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=COMPILE_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise ValueError(f"protoc took longer than {COMPILE_TIMEOUT_S:.0f} s") from None
        if finished.returncode:
            lines = finished.stderr.decode(errors="replace").replace(f"{directory}/", "").splitlines()
            raise ValueError("; ".join([line for line in lines if not _WARNING.match(line)]))
        return {file.name: file for file in FileDescriptorSet.FromString(output.read_bytes()).file}


# --- the canonical text ------------------------------------------------------------------------------------------


def format_proto(text: str) -> str:
    """The text without comments and byte order mark, with one statement in each line."""
    lines: list[str] = []
    # Two stacks with one entry for each open block: the kind of the block, such as "file" or "message", and the
    # `_group` of its last statement. An empty line separates statements of different groups, such as options and
    # fields.
    kinds, groups = ["file"], [-1]
    for tokens in _statements(text.removeprefix("\ufeff")):
        first = tokens[0]
        if first == "}":
            if len(kinds) > 1:
                kinds.pop()
                groups.pop()
            if lines and lines[-1].endswith("{"):
                lines[-1] += "}"
            else:
                lines.append("  " * (len(kinds) - 1) + "}")
            continue
        group = _group(kinds[-1], first)
        if groups[-1] not in (-1, group):
            lines.append("")
        groups[-1] = group
        lines.append("  " * (len(kinds) - 1) + _join(tokens))
        if tokens[-1] == "{":
            kinds.append(first)
            groups.append(-1)
    return "\n".join(lines) + "\n"


def _group(kind: str, first: str) -> int:
    if kind == "file":
        return _FILE_GROUPS.get(first, _DEFINITIONS)
    return _MESSAGE_GROUPS.get(first, _FIELDS) if kind == "message" else 0


def _statements(text: str) -> Iterator[list[str]]:
    """The tokens up to each semicolon or brace. Braces in the values of options do not end a statement.

    Raises ValueError at the first unterminated comment or string, because going on could take quadratic time."""
    tokens: list[str] = []
    depth = 0
    for match in _TOKEN.finditer(text):
        token = match[0]
        if match["skipped"] is not None:
            continue
        if match["open"] is not None:
            line = text.count("\n", 0, match.start()) + 1
            raise ValueError(f"line {line}: a {'comment' if token == '/*' else 'string'} has no end")
        if not tokens and token == ";":
            continue  # an empty statement
        if token == "[" or (token == "{" and (depth or tokens[-1:] == ["="])):
            depth += 1
        elif depth and token in ("]", "}"):
            depth -= 1
        elif not depth and token == "}":
            if tokens:
                yield tokens
            yield ["}"]
            tokens = []
            continue
        tokens.append(token)
        if not depth and (token in (";", "{") or (token == "}" and tokens[-1:] == ["="])):
            yield tokens
            tokens = []
    if tokens:
        yield tokens


def _join(tokens: list[str]) -> str:
    text = tokens[0]
    for before, token in pairwise(tokens):
        is_close = token in (";", ",", ")", "]", ">", "<", ":") or before in ("(", "[", "<", "-")
        text += token if is_close or (before == ")" and token.startswith(".")) else f" {token}"
    return text


# --- what a schema can import without a reference ------------------------------------------------------------------
# The files of Confluent, and `google/type`. protoc itself has `google/protobuf`.

_GOOGLE_TYPES = "google/type"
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


def known_files(texts: Collection[str]) -> dict[str, str]:
    """The files by name that schemas with these texts may import."""
    is_needed = any(_GOOGLE_TYPES in text for text in texts)
    return {**_CONFLUENT_FILES, **_google_types()} if is_needed else _CONFLUENT_FILES


@cache
def _google_types() -> dict[str, str]:
    """The texts of the `google/type` files, by name.

    Empty if the package `googleapis-common-protos` is not installed."""
    package = find_spec("google.type")
    folders = [] if package is None else [Path(each) for each in package.submodule_search_locations or ()]
    return {
        f"{_GOOGLE_TYPES}/{file.name}": file.read_text(encoding="utf-8")
        for folder in folders
        for file in sorted(folder.glob("*.proto"))
    }
