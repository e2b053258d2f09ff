"""Base classes and field types for Kafka's messages, which are declared as typed classes.

Annotations name the wire types. `field` sets the versions in which a field exists or may be null, and its tag.
`decoding` and `encoding` compile one function per message class and version.

    class HeartbeatRequest(Request, api=ApiKey.HEARTBEAT, versions=(0, 4), flexible_since=4):
        group_id: String = ""
        generation_id: Int32 = 0
        member_id: String = ""
        group_instance_id: NullableString = field(since=3, default=None)

Instances are mutable and have slots. Constructors take only keywords, and every field has a default. To keep the
import of 700 classes fast, annotations are read and functions are compiled when a class is first used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, ClassVar, TypeVar, cast, dataclass_transform

from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.fields import NEVER, UNSET, ArrayMark, Blob, Declaration, Fixed, Schema, Text, compile_init
from millstream.protocol.primitives import ZERO_UUID

T = TypeVar("T")

Int8 = Annotated[int, Fixed("b", 1, 0)]
Int16 = Annotated[int, Fixed("h", 2, 0)]
Int32 = Annotated[int, Fixed("i", 4, 0)]
Int64 = Annotated[int, Fixed("q", 8, 0)]
Uint16 = Annotated[int, Fixed("H", 2, 0)]
Float64 = Annotated[float, Fixed("d", 8, 0.0)]
Boolean = Annotated[bool, Fixed("?", 1, False)]
Uuid = Annotated[bytes, Fixed("16s", 16, ZERO_UUID)]
String = Annotated[str, Text()]
NullableString = Annotated[str | None, Text()]
Bytes = Annotated[bytes, Blob(view=False)]
NullableBytes = Annotated[bytes | None, Blob(view=False)]
Records = Annotated[bytes | memoryview, Blob(view=True)]
NullableRecords = Annotated[bytes | memoryview | None, Blob(view=True)]
Array = Annotated[list[T], ArrayMark()]
NullableArray = Annotated[list[T] | None, ArrayMark()]


def field(
    *,
    since: int = 0,
    until: int = NEVER,
    default: object = UNSET,
    nullable_since: int = 0,
    nullable_until: int = NEVER,
    tag: int | None = None,
) -> Any:
    """Declare a field that exists in the versions `since` to `until` (inclusive).

    In other versions it is not sent, and decoders set it to `default`. If `default` is not given, it is the zero
    value of the type: 0, "", b"", an empty list or a struct of defaults. A nullable type may be null only in the
    versions `nullable_since` to `nullable_until`.
    """
    return Declaration(
        since=since,
        until=until,
        default=default,
        nullable_since=nullable_since,
        nullable_until=nullable_until,
        tag=tag,
    )


def _compile_init_and_call(self: Struct, **values: Any) -> None:
    """The initial constructor of every class. It compiles the real one, replaces itself with it and calls it."""
    schema = self.__schema__
    schema.cls.__init__ = compile_init(schema)
    schema.cls.__init__(self, **values)


@dataclass_transform(kw_only_default=True)
class StructType(type):
    """Metaclass that turns annotated classes into classes with slots and a `Schema`."""

    def __new__(
        mcs,
        name: str,
        bases: tuple[type, ...],
        namespace: dict[str, Any],
        *,
        api: ApiKey | PrivateApiKey | None = None,
        versions: tuple[int, int] = (0, NEVER),
        flexible_since: int = NEVER,
        latest_unstable: int | None = None,
    ) -> StructType:
        if "__slots__" in namespace:  # the base classes below
            return super().__new__(mcs, name, bases, namespace)
        names = tuple(namespace.get("__annotations__", ()))
        declarations = {field_name: namespace.pop(field_name, UNSET) for field_name in names}
        namespace["__slots__"] = names
        namespace["__init__"] = _compile_init_and_call
        cls = super().__new__(mcs, name, bases, namespace)
        struct = cast("type[Struct]", cls)
        struct.__schema__ = Schema(struct, declarations, api, versions, flexible_since, latest_unstable)
        return cls

    def __init__(cls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **_: Any) -> None:
        super().__init__(name, bases, namespace)


class Struct(metaclass=StructType):
    """A part of a message. Structs are compared by value and are not hashable."""

    __slots__ = ("unknown_tagged_fields",)
    __schema__: ClassVar[Schema]
    if TYPE_CHECKING:
        # Tagged fields unknown to this version, as (tag, bytes). Flexible versions write them back.
        unknown_tagged_fields: list[tuple[int, bytes]] | None = None

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Struct) or other.__schema__ is not self.__schema__:
            return NotImplemented
        for name in self.__schema__.cls.__slots__:
            if getattr(self, name) != getattr(other, name):
                return False
        return self.unknown_tagged_fields == other.unknown_tagged_fields

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        values = [f"{name}={getattr(self, name)!r}" for name in self.__schema__.cls.__slots__]
        if self.unknown_tagged_fields is not None:
            values.append(f"unknown_tagged_fields={self.unknown_tagged_fields!r}")
        return f"{type(self).__name__}({', '.join(values)})"


class Message(Struct):
    """A struct that is encoded and decoded as a whole."""

    __slots__ = ()


class Request(Message):
    __slots__ = ()


class Response(Message):
    __slots__ = ()
