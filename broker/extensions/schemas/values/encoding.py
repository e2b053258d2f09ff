"""Writes JSON with a schema of the registry. It is the inverse of decoding.py.

Avro needs no package, JSON Schema and Protobuf need those of the extra `schemas`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from millstream.broker.client.exact_json import read_number, write_exactly
from millstream.broker.config.text_files import parse_json
from millstream.broker.extensions.schemas.values.doubts import Doubt, DoubtReport
from millstream.broker.extensions.schemas.values.framing import name_bytes
from millstream.broker.extensions.schemas.values.schemas import ValueSchema, require_packages

# How many other versions of its subject an encoder looks for.
VERSIONS_MAX = 1000
# The limit of `$ref` and `allOf` entries that are searched for the type of a JSON Schema. They can form a cycle.
ROOT_PARTS_MAX = 100
ID_MAX = 2**31 - 1
_MODULES = {"JSON": ("jsonschema",), "PROTOBUF": ("google.protobuf", "grpc_tools")}
_ONLY_REFUSALS = DoubtReport("value", lambda sentence: None)
_NO_OBJECT = Doubt('is no JSON object, and is accepted only because the schema has no "type": write an object in { }')


class Encoded(NamedTuple):
    """An encoded value. For Protobuf, `place` has the encoded indexes of its message type. Otherwise it is empty."""

    schema: ValueSchema
    place: bytes
    data: bytes
    doubts: Sequence[Doubt] = ()

    def with_prefix(self) -> bytes:
        return name_bytes(self.schema.id) + self.place + self.data

    def header(self) -> bytes:
        """The value of the record header that names the schema.

        Use it with the plain `data`, as the alternative to `with_prefix`."""
        return name_bytes(self.schema.guid or self.schema.id) + self.place


class _Format(NamedTuple):
    """How the values of one schema are written.

    `write` returns the indexes of the Protobuf message type, which are empty for other formats, and the encoded value.
    It adds to a list of doubts, and raises ValueError. `is_for_text`: the schema accepts a plain string as a value.

    `keeps_type` gets another parsed schema, and a value that fits both schemas. It returns whether both write the value
    as the same type."""

    write: Callable[[Any, list[Doubt]], tuple[bytes, bytes]]
    is_for_text: bool = False
    parsed: Any = None
    keeps_type: Callable[[Any, Any], bool] = lambda other, value: True


class Encoder:
    """Writes values with one schema. `find_version` looks up another version by its id, see `encode`.

    The constructor takes long for a large schema, and raises ValueError if the schema cannot be used."""

    def __init__(self, schema: ValueSchema, find_version: Callable[[int], ValueSchema | None] | None = None) -> None:
        require_packages(schema.type, _MODULES)
        try:
            format_of = {"AVRO": _avro, "JSON": _json, "PROTOBUF": _protobuf}[schema.type]
            self._format = format_of(schema.text, schema.references)
        except (KeyError, ValueError, RecursionError) as error:
            raise ValueError(f"the schema {schema.id} cannot be used: {error}") from None
        self.is_for_text = self._format.is_for_text
        self._schema = schema
        self._find_version = find_version
        self._versions: dict[int, Encoder | None] = {schema.id: None}

    def encode(self, value: Any, read_with: int | None = None, report: DoubtReport = _ONLY_REFUSALS) -> Encoded:
        """Encode one value.

        `read_with` is the id of the schema that the value had. If `find_version` finds that schema, it is used
        when this one refuses the value or would change its type. `report` gets the doubts about the value.

        Raises ValueError, which says what does not match."""
        encoded = self._encode(value, read_with)
        if read_with is not None and encoded.doubts:
            encoded = encoded._replace(doubts=[each for each in encoded.doubts if not each.is_about_choice])
        return _reported(encoded, report)

    def encode_text(self, text: str, report: DoubtReport = _ONLY_REFUSALS) -> Encoded:
        """Like `encode`, for a value that is given as JSON, or as a text without quotation marks."""
        return _reported(self._encode_text(text), report)

    def _encode(self, value: Any, read_with: int | None = None) -> Encoded:
        if read_with is not None and 0 < read_with <= ID_MAX:
            with suppress(ValueError):
                if (version := self._version(read_with)) is not None:
                    encoded = version._encode(value)
                    if not self._keeps_type(version, value):
                        return encoded
        doubts: list[Doubt] = []
        try:
            return Encoded(self._schema, *self._format.write(value, doubts), doubts)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"it does not match the schema {self._schema.id}: {error}") from None

    def _encode_text(self, text: str) -> Encoded:
        try:
            value = parse_json(text, read_number)
        except ValueError as error:
            if text.lstrip()[:1] in ("{", "[", '"'):
                raise ValueError(json_problem(error)) from None
            value = text
        try:
            return self._encode(value)
        except ValueError:
            if isinstance(value, str | list | dict):
                raise
            return self._encode(text)  # try it as a string: `7` is valid JSON, but the schema may want "7"

    def _keeps_type(self, version: Encoder, value: Any) -> bool:
        """Whether this schema accepts `value`, and writes it as the same type as the encoder `version` does.

        `value` must be valid for `version`."""
        try:
            if any(doubt.is_wrong for doubt in self._encode(value).doubts):
                return False
            return self._schema.type == version._schema.type and self._format.keeps_type(version._format.parsed, value)
        except (ValueError, RecursionError):
            return False

    def _version(self, number: int) -> Encoder | None:
        if self._find_version is not None and number not in self._versions and len(self._versions) < VERSIONS_MAX:
            self._versions[number] = None
            if (schema := self._find_version(number)) is not None:
                self._versions[number] = Encoder(schema)
        return self._versions.get(number)


def _reported(encoded: Encoded, report: DoubtReport) -> Encoded:
    for doubt in encoded.doubts:
        report.add(doubt)
    return encoded


def json_problem(error: ValueError) -> str:
    """The error message for invalid JSON. It gives the line number only if the JSON text has several lines."""
    reason = str(error)
    if isinstance(error, json.JSONDecodeError):
        line = f"line {error.lineno}, " if "\n" in error.doc.strip() else ""
        reason = f"{error.msg} at {line}column {error.colno}"
    return f"it is not valid JSON: {reason}"


def _avro(text: str, references: Mapping[str, str]) -> _Format:
    from millstream.broker.extensions.schemas.avro.encoding import encode_avro, keeps_type
    from millstream.broker.extensions.schemas.avro.schema import parse_avro

    schema = parse_avro(text, references.values(), is_new=False, normalize=False).root
    is_for_text = any(each.kind in ("string", "bytes") for each in schema.branches or [schema])

    def write(value: Any, doubts: list[Doubt]) -> tuple[bytes, bytes]:
        return b"", encode_avro(schema, value, doubts)

    return _Format(write, is_for_text, schema, partial(keeps_type, schema))


def _json(text: str, references: Mapping[str, str]) -> _Format:
    from urllib.parse import urljoin

    from jsonschema.exceptions import UnknownType, ValidationError
    from jsonschema.validators import Draft7Validator, validator_for
    from referencing import Registry
    from referencing.exceptions import Unresolvable
    from referencing.jsonschema import DRAFT7

    schema = json.loads(text)
    base = schema.get("$id", "") if isinstance(schema, dict) else ""
    try:
        documents = [
            (address, DRAFT7.create_resource(json.loads(each)))
            for name, each in references.items()
            for address in dict.fromkeys((name, urljoin(base, name)))
        ]
        # With a registry of its own, the validator fetches nothing from the network.
        listed: Registry[Any] = Registry().with_resources(documents)
        validator = validator_for(schema, default=Draft7Validator)(schema, registry=listed)
    except (TypeError, AttributeError):  # an imported schema was never checked
        raise ValueError("its $schema or $id is not a string") from None
    # "properties" and "required" do not apply to other values than objects.
    keywords: set[str] = set()
    with suppress(Unresolvable, TypeError, AttributeError, LookupError, ValueError):  # `write` reports a wrong schema
        keywords.update(_root_keywords(schema, listed.resolver_with_root(DRAFT7.create_resource(schema))))
    lacks_type = "type" not in keywords and keywords & {"properties", "required"}

    def write(value: Any, doubts: list[Doubt]) -> tuple[bytes, bytes]:
        try:
            data = write_exactly(value, (",", ":")).encode()
        except ValueError:
            raise ValueError("NaN and Infinity are not numbers of JSON: use null or a text") from None
        try:
            validator.validate(value)
        except ValidationError as error:
            raise ValueError(f"{error.message} (at {error.json_path})") from None
        except Unresolvable as error:
            raise ValueError(f"the schema refers to {error.ref!r}, which it does not list") from None
        except OverflowError:
            raise ValueError("a number is too large to be checked") from None
        except (UnknownType, TypeError, AttributeError, ArithmeticError):
            raise ValueError("a keyword of the schema has a value of the wrong kind") from None
        except re.error as error:
            raise ValueError(f"Python cannot read its pattern {error.pattern!r}: {error}") from None
        if lacks_type and not isinstance(value, dict | None):
            doubts.append(_NO_OBJECT)
        return b"", data

    return _Format(write, isinstance(schema, dict) and "string" in str(schema.get("type")))


def _root_keywords(schema: Any, resolver: Any) -> Iterator[str]:
    """The keywords of a JSON Schema that apply to the whole value, also through `$ref` and `allOf`."""
    parts = [(schema, resolver)]
    for part, scope in islice(parts, ROOT_PARTS_MAX):
        if isinstance(part, dict):
            yield from part
            parts += [(each, scope) for each in part.get("allOf", [])[:ROOT_PARTS_MAX]]
            if "$ref" in part:
                found = scope.lookup(part["$ref"])
                parts.append((found.contents, found.resolver))


def _protobuf(text: str, references: Mapping[str, str]) -> _Format:
    from millstream.broker.extensions.schemas.protobuf.values import ProtobufValues

    messages = ProtobufValues(text, references)
    return _Format(messages.write, parsed=messages, keeps_type=messages.keeps_type)
