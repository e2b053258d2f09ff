"""The schema of a message class: its fields with their wire types, versions and defaults.

`schema.py` creates a `Schema` for each message class. The decoder and encoder compilers read it.
"""

from __future__ import annotations

import sys
import types
from dataclasses import dataclass
from typing import Annotated, Any, Union, get_args, get_origin

from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.errors import ProtocolError
from millstream.protocol.source import FunctionSource

NEVER = 1 << 15
"""A version that no message reaches."""


class _Unset:
    """Marks a field without an explicit default. Its default is the zero value of its type."""

    def __repr__(self) -> str:
        return "<default>"


UNSET: Any = _Unset()


class Fixed:
    """A fixed-size primitive. `format` is its `struct` code (big-endian)."""

    __slots__ = ("format", "size_bytes", "zero")

    def __init__(self, format: str, size_bytes: int, zero: object) -> None:
        self.format = format
        self.size_bytes = size_bytes
        self.zero = zero


class Text:
    """A UTF-8 string with a length prefix."""


class Blob:
    """Bytes with a length prefix. Decoded as `bytes`, or as a `memoryview` without a copy if `view` is true."""

    __slots__ = ("view",)

    def __init__(self, *, view: bool) -> None:
        self.view = view


class ArrayMark:
    """Marks an annotation as an array. The type of the items is that of the annotated list."""


@dataclass(frozen=True, slots=True)
class StructOf:
    schema: Schema


@dataclass(frozen=True, slots=True)
class ArrayOf:
    item: Wire


Wire = Fixed | Text | Blob | ArrayOf | StructOf


class Declaration:
    """The arguments of `field(...)` in a message class."""

    __slots__ = ("default", "nullable_since", "nullable_until", "since", "tag", "until")

    def __init__(
        self,
        *,
        since: int = 0,
        until: int = NEVER,
        default: object = UNSET,
        nullable_since: int = 0,
        nullable_until: int = NEVER,
        tag: int | None = None,
    ) -> None:
        self.since = since
        self.until = until
        self.default = default
        self.nullable_since = nullable_since
        self.nullable_until = nullable_until
        self.tag = tag


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a message. Version ranges are inclusive."""

    name: str
    wire: Wire
    since: int
    until: int
    nullable_since: int
    nullable_until: int
    tag: int | None
    default: Any  # UNSET for lists and structs: they are mutable, so each message gets a new one

    def in_version(self, version: int) -> bool:
        return self.since <= version <= self.until

    def nullable_in(self, version: int) -> bool:
        return self.nullable_since <= version <= self.nullable_until

    def default_source(self, src: FunctionSource) -> str:
        """A Python expression for the default value. It creates a new object if the default is mutable."""
        if self.default is not UNSET:
            if self.default is None or isinstance(self.default, int | float | str | bytes):
                return repr(self.default)
            return src.bind("default", self.default)
        if isinstance(self.wire, ArrayOf):
            return "[]"
        assert isinstance(self.wire, StructOf)
        return f"{src.bind(self.wire.schema.cls.__name__, self.wire.schema.cls)}()"


class Schema:
    """The API, versions and fields of a message class. The annotations are read at the first use of `fields`."""

    __slots__ = (
        "_declarations",
        "_fields",
        "_shared_default",
        "api",
        "cls",
        "flexible_since",
        "latest_unstable",
        "versions",
    )

    def __init__(
        self,
        cls: type[Any],
        declarations: dict[str, object],
        api: ApiKey | PrivateApiKey | None,
        versions: tuple[int, int],
        flexible_since: int,
        latest_unstable: int | None,
    ) -> None:
        self.cls = cls
        self.api = api
        self.versions = versions
        self.flexible_since = flexible_since
        self.latest_unstable = latest_unstable
        self._declarations = declarations
        self._fields: tuple[Field, ...] | None = None
        self._shared_default: Any = None

    @property
    def fields(self) -> tuple[Field, ...]:
        if self._fields is None:
            # Annotations are strings (`from __future__ import annotations`), so a struct may be defined after its use.
            namespace = vars(sys.modules[self.cls.__module__])
            self._fields = tuple(
                _read_field(name, eval(self.cls.__annotations__[name], namespace), declared)
                for name, declared in self._declarations.items()
            )
        return self._fields

    @property
    def shared_default(self) -> Any:
        """A read-only instance with default values, used for all absent tagged structs.

        Without it, a response with a thousand partitions would contain thousands of empty structs.
        """
        if self._shared_default is None:
            default = self.cls()
            read_only = {
                "__slots__": (),
                "__setattr__": _refuse_change,
                "__deepcopy__": _return_self,
                "__copy__": _return_self,
            }
            metaclass: Any = type(self.cls)
            default.__class__ = metaclass(self.cls.__name__, (self.cls,), read_only)
            self._shared_default = default
        return self._shared_default

    def require_version(self, version: int) -> None:
        first, last = self.versions
        if not first <= version <= (self.latest_unstable or last):
            raise ProtocolError(f"{self.cls.__name__} has no version {version}")

    def __repr__(self) -> str:
        return f"<schema of {self.cls.__name__}, versions {self.versions[0]} to {self.versions[1]}>"


def _refuse_change(self: object, name: str, value: object) -> None:
    raise AttributeError(f"this {type(self).__name__} is a shared default: create a new one instead of setting {name}")


def _return_self(self: object, *_: object) -> object:
    return self


def _read_field(name: str, hint: Any, declared: object) -> Field:
    wire, nullable = _read_wire(hint)
    if not isinstance(declared, Declaration):
        declared = Declaration(default=declared)
    return Field(
        name=name,
        wire=wire,
        since=declared.since,
        until=declared.until,
        nullable_since=declared.nullable_since if nullable else 1,
        nullable_until=declared.nullable_until if nullable else 0,
        tag=declared.tag,
        default=_default(wire, declared),
    )


def _read_wire(hint: Any) -> tuple[Wire, bool]:
    """The wire type of an annotation, and whether it is nullable."""
    if get_origin(hint) is Annotated:
        python_type, mark = get_args(hint)[:2]
        nullable = get_origin(python_type) in (Union, types.UnionType) and type(None) in get_args(python_type)
        if not isinstance(mark, ArrayMark):
            return mark, nullable
        list_type = get_args(python_type)[0] if nullable else python_type
        return ArrayOf(_read_wire(get_args(list_type)[0])[0]), nullable
    if get_origin(hint) in (Union, types.UnionType):
        return StructOf(get_args(hint)[0].__schema__), True
    return StructOf(hint.__schema__), False


def _default(wire: Wire, declared: Declaration) -> Any:
    if declared.default is not UNSET:
        return declared.default
    if isinstance(wire, Fixed):
        return wire.zero
    if isinstance(wire, Text):
        return ""
    if isinstance(wire, Blob):
        return b""
    if isinstance(wire, StructOf) and declared.tag is not None:
        return wire.schema.shared_default
    return UNSET


def compile_init(schema: Schema) -> Any:
    """Compile the constructor of a message class. All its parameters are optional keywords."""
    cls = schema.cls
    src = FunctionSource({"UNSET": UNSET})
    parameters, assignments = [], []
    for field in schema.fields:
        default = field.default_source(src)
        if field.default is UNSET:
            parameters.append(f"{field.name}=UNSET")
            assignments.append(f"self.{field.name} = {default} if {field.name} is UNSET else {field.name}")
        else:
            parameters.append(f"{field.name}={default}")
            assignments.append(f"self.{field.name} = {field.name}")
    parameters.append("unknown_tagged_fields=None")
    assignments.append("self.unknown_tagged_fields = unknown_tagged_fields")
    with src.block(f"def __init__(self, *, {', '.join(parameters)}):"):
        for assignment in assignments:
            src.line(assignment)
    return src.compile("__init__", f"<constructor of {cls.__module__}.{cls.__qualname__}>")
