"""Protobuf messages as JSON and back, in Protobuf's own JSON mapping.

A schema can define several message types. A JSON object is written as the first type if that type has all of the
object's fields. Otherwise it is written as the only type whose JSON can have exactly these fields. If the fields do not
identify the type, or only just miss the first type, the object names it in `"@type"`.

A payload identifies a nested type by its indexes. Each `map` field adds a hidden nested type, and clients count these
in three ways. Where the ways disagree, no indexes suit all clients, so the object has them in `"@indexes"`. If the data
fits several types that its indexes can mean, it is read only if all of them give the same JSON, and without `"@type"`.

| the hidden types count | who counts like this |
|---|---|
| always | clients that take the index from a descriptor, such as Python's and Go's |
| never | JavaScript's client; Java's serializer with `normalize.schemas` |
| only if the registered text spells them out | Java's serializer and deserializer |

If the data has fields that its schema lacks, the object has `"@incomplete"`, and cannot be written back.

The mapping has no form for a time outside the years 1 to 9999, or for an `Any` whose type the schema lacks. In such a
value, these types are ordinary messages: `{"seconds": "253402300800", "nanos": 0}`, `{"type_url": "…", "value": "…"}`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple

from google.protobuf import json_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, EncodeError
from google.protobuf.message_factory import GetMessageClass

from millstream.broker.schemas.protobuf.doubts import MessageChecks
from millstream.broker.schemas.protobuf.layout import quoted
from millstream.broker.schemas.protobuf.parser import parse_proto
from millstream.broker.schemas.protobuf.schema import decode_descriptor, parse_protobuf
from millstream.broker.schemas.protobuf.tree import Block, within
from millstream.broker.schemas.protobuf.url_safe_bytes import UrlSafeBytes
from millstream.broker.schemas.values.doubts import Doubt, count_near_fields, wrong
from millstream.protocol.errors import KafkaError
from millstream.protocol.records.varint import encode_varint, read_varint

TYPE, INDEXES, INCOMPLETE = "@type", "@indexes", "@incomplete"
BUILT_IN_FILES_MAX = 100
NAMES_IN_ERRORS_MAX = 20
# Well-known files whose types an Any can contain, even if the schema does not import them.
_IN_ANY = [f"google/protobuf/{name}.proto" for name in ("duration", "empty", "struct", "timestamp", "wrappers")]
_ANY = frozenset({"google.protobuf.Any"})
_LIMITED = frozenset({"google.protobuf.Timestamp", "google.protobuf.Duration", "google.protobuf.FieldMask"})
# Each form is a set of well-known types to treat as ordinary messages, without their special JSON mapping. Reading and
# writing try the forms in this order.
_FORMS = (frozenset[str](), _ANY, _LIMITED, _ANY | _LIMITED)
_JSON_ERRORS = (json_format.Error, DecodeError, TypeError, ValueError, OverflowError)
# The largest 32-bit float as `json_format` prints it. It is rounded up, so `json_format` refuses to read it back.
_FLOAT_MAX = 3.4028235e38

# The path to a message type: the index of a top-level message in the file, then one index for each level of nesting.
Place = tuple[int, ...]
# The consumers for each way to count.
_WAYS_TO_COUNT = ("Python or Go", "JavaScript", "Java")


class _Message(NamedTuple):
    """One message type of a schema.

    `names` are all names that JSON may use for the message's fields. `printed` are the fields that its JSON always has.

    `places` has the path of indexes to the message for each way to count."""

    name: str
    places: tuple[Place, ...]
    names: frozenset[str]
    printed: frozenset[str]


class ProtobufValues:
    """Reads and writes the values of one Protobuf schema.

    `text` is the schema, and `references` has the files that it imports. They must all have the same format:
    descriptors in Base64, or .proto source. `source` is the registered text, if `text` is its descriptor. The
    constructor raises ValueError if the schema cannot be used."""

    def __init__(self, text: str, references: Mapping[str, str], source: str = "") -> None:
        self._files, main = _files_of(text, references)
        self._pools: dict[frozenset[str], Any] = {}
        self._classes: dict[tuple[str, frozenset[str]], Any] = {}
        self._checks = MessageChecks()
        try:
            pool = self._pool(_FORMS[0])
        except TypeError as error:
            raise ValueError(str(error)) from None
        types = pool.FindFileByName(main.name).message_types_by_name
        in_text = _places_in_text(source or text, main)
        self._messages = list(_messages([types[each.name] for each in main.message_type], in_text))
        if not self._messages:
            raise ValueError("it has no message")
        self._by_place: dict[Place, list[_Message]] = {}
        for each in self._messages:
            for place in set(each.places):
                self._by_place.setdefault(place, []).append(each)
        self._base64 = UrlSafeBytes()

    def read(self, payload: bytes) -> tuple[Any, dict[str, Any]]:
        """Decode a payload. Raises ValueError.

        Returns its JSON value, and the keys that `write` needs besides the fields, such as "@type"."""
        place, data = _split(payload)
        found = self._by_place.get(place)
        if found is None:
            raise ValueError("belong to a message that it does not have")
        if len(found) > 1:
            found = [each for each in found if self._describes(each, data)] or found
        message, *others = found
        value, is_complete = self._read_as(message, data)
        if any(self._read_as(each, data)[0] != value for each in others):
            names = " or ".join([each.name for each in found])
            raise ValueError(f"can be {names}, because clients number the messages after a map differently")
        marks: dict[str, Any] = {}
        if isinstance(value, dict):
            if not others and (self._implied(value) is not message or self._nearly_matches_first(message, value)):
                marks[TYPE] = message.name
            if others or len(set(message.places)) > 1:
                marks[INDEXES] = list(place)
            if not is_complete:
                marks[INCOMPLETE] = True
        return value, marks

    def _read_as(self, message: _Message, data: bytes) -> tuple[Any, bool]:
        """The JSON of the data, and whether the message has all its fields."""
        for form in _FORMS:
            try:
                parsed = self._class(message, form).FromString(data)
            except DecodeError:
                raise ValueError("are cut off, or were not written with it") from None
            try:
                # Also print fields that are 0, false or empty. proto3 leaves them out of the bytes, but a consumer sees
                # these defaults.
                value = json_format.MessageToDict(
                    parsed,
                    preserving_proto_field_name=True,
                    always_print_fields_with_no_presence=True,
                    descriptor_pool=self._pool(form),
                )
            except _JSON_ERRORS:
                continue
            return value, _is_complete(parsed)
        raise ValueError("have a field that Protobuf cannot print as JSON, such as NaN in a google.protobuf.Value")

    def write(self, value: Any, doubts: list[Doubt] | None = None) -> tuple[bytes, bytes]:
        """Encode a JSON value, and add what may be a mistake to `doubts`. Raises ValueError.

        Returns the encoded indexes that locate its message type in the schema, and the bytes of the message."""
        if not isinstance(value, dict):
            raise ValueError("a message is an object")
        if INCOMPLETE in value:
            raise ValueError(
                "the original has fields that its schema lacks. To keep them, export it with --schema-registry ''. "
                f'To drop them, remove "{INCOMPLETE}"'
            )
        fields = _exact(value)
        message = self._take_message(fields)
        advice = ""
        if message is None:
            message = self._messages[0]
            advice = f'. For another message of the schema, add "{TYPE}"' if len(self._messages) > 1 else ""
        failures: list[str] = []
        for form in _FORMS:
            try:
                parsed = self._class(message, form)()
                url_safe = self._base64.of(parsed.DESCRIPTOR, fields)
                json_format.ParseDict(url_safe, parsed, descriptor_pool=self._pool(form))
                data = bytes(parsed.SerializeToString(deterministic=True))
            except (*_JSON_ERRORS, EncodeError) as error:
                failures.append(str(error))
            # `json_format` raises these instead of its own error for a malformed Any or name.
            except (AttributeError, KeyError):
                failures.append(f'an Any needs a text in "{TYPE}", and "value" for a type of google.protobuf')
            except SystemError:
                failures.append("a name is not UTF-8 text")
            else:
                if doubts is not None:
                    doubts += self._checks.doubts(parsed.DESCRIPTOR, value)
                    doubts += self._choice_doubts(message, value)
                    doubts += _index_doubts(message, value)
                return _place_bytes(tuple(value.get(INDEXES, message.places[0]))), data
        raise ValueError(f"{failures[0]}{advice}")

    def keeps_type(self, former: ProtobufValues, value: Mapping[str, Any]) -> bool:
        """Whether this schema and `former` choose a message type of the same name for `value`.

        `value` must be valid for both schemas."""
        own, other = [each._take_message(dict(value)) or each._messages[0] for each in (self, former)]
        return own.name == other.name and (INDEXES not in value or own.places == other.places)

    def _take_message(self, fields: dict[str, Any]) -> _Message | None:
        """The message type of a JSON value. Removes "@indexes" from `fields`, and "@type" if it names that type."""
        # "@type" can also be the JSON name of an ordinary field.
        named = self._named(fields.pop(TYPE)) if TYPE in fields and TYPE not in self._messages[0].names else None
        if INDEXES not in fields:
            return named or self._implied(fields)
        indexes = fields.pop(INDEXES)
        is_place = isinstance(indexes, list) and all(type(each) is int for each in indexes)
        found = self._by_place.get(tuple(indexes), []) if is_place else []
        if named is not None and named not in found:
            raise ValueError(f"{named.name} has other indexes: {_index_choices(named)}")
        if not found:
            raise ValueError(f'"{INDEXES}" must be the indexes of one of its messages, such as [0, 1]')
        return named or next((each for each in found if fields.keys() <= each.names), found[0])

    def _choice_doubts(self, chosen: _Message, value: dict[str, Any]) -> Iterator[Doubt]:
        if TYPE not in value and self._nearly_matches_first(chosen, value):
            yield wrong(
                f"would be stored as the message {chosen.name}, although its fields nearly match "
                f'{self._messages[0].name}: correct their names, or add "{TYPE}": "{chosen.name}"',
                is_about_choice=True,
            )

    def _nearly_matches_first(self, chosen: _Message, value: dict[str, Any]) -> bool:
        """A wrong name for a field of the first message type can be the right name in another type."""
        first = self._messages[0]
        return chosen is not first and count_near_fields(value.keys(), first.names) == len(value)

    def _describes(self, message: _Message, data: bytes) -> bool:
        try:
            return _is_complete(self._class(message, _FORMS[0]).FromString(data))
        except DecodeError:
            return False

    def _implied(self, value: Mapping[str, Any]) -> _Message | None:
        """The message type of a value without "@type", chosen by the names of its fields."""
        names = {name for name in value if not name.startswith("[")}  # without extensions
        if names <= self._messages[0].names:
            return self._messages[0]
        fitting = [each for each in self._messages if each.printed <= names <= each.names]
        return fitting[0] if len(fitting) == 1 else None

    def _named(self, name: Any) -> _Message:
        """The message type with this full name. Also accepts a type URL, such as `type.googleapis.com/NAME`."""
        wanted = str(name).rpartition("/")[2]
        for each in self._messages:
            if each.name == wanted:
                return each
        names = ", ".join([each.name for each in self._messages[:NAMES_IN_ERRORS_MAX]])
        raise ValueError(f'"{TYPE}" must be one of its messages: {names}')

    def _class(self, message: _Message, form: frozenset[str]) -> Any:
        if (key := (message.name, form)) not in self._classes:
            self._classes[key] = GetMessageClass(self._pool(form).FindMessageTypeByName(_renamed(message.name, form)))
        return self._classes[key]

    def _pool(self, form: frozenset[str]) -> Any:
        if form not in self._pools:
            pool = DescriptorPool()
            for file in self._files.values():
                pool.Add(_with_ordinary(file, form))
            if "google/protobuf/any.proto" in self._files:
                for name in _IN_ANY:
                    if name not in self._files:
                        with suppress(TypeError):  # another file of the schema already defines these types
                            pool.Add(_built_in(name))
            self._pools[form] = pool
        return self._pools[form]


def _files_of(text: str, references: Mapping[str, str]) -> tuple[dict[str, Any], Any]:
    """Returns the descriptors of all files by name, each after its imports, and the schema's own descriptor."""
    main = decode_descriptor(text)
    if main is None:
        compiled = parse_protobuf(text, references)
        return dict(compiled.files), compiled.file
    files: dict[str, Any] = {}
    begun = set()

    def add(file: Any) -> None:
        begun.add(file.name)
        for name in file.dependency:
            if name not in begun:
                imported = decode_descriptor(references[name]) if name in references else _built_in(name)
                if imported is None:
                    raise ValueError(f"the registry did not send {name} as a descriptor")
                imported.name = name
                add(imported)
        files[file.name] = file

    while main.name in references or not main.name:
        main.name += "_"
    add(main)
    return files, main


@lru_cache(maxsize=BUILT_IN_FILES_MAX)
def _built_in(name: str) -> Any:
    """The descriptor of a standard file, such as google/protobuf/timestamp.proto. Raises ValueError.

    A schema can import these files without listing them as references."""
    files = parse_protobuf(f"import {quoted(name)};", {}).files
    if name not in list(files)[:-1]:  # the last one is the importing file
        raise ValueError(f"it imports {name}, which is not among its references")
    return files[name]


def _with_ordinary(file: Any, form: frozenset[str]) -> Any:
    """A copy of a file's descriptor in which some well-known types, such as Timestamp, are renamed.

    `form` has the full names of these types. Protobuf's JSON mapping does not recognise the new names, so it treats the
    types as ordinary messages."""
    copy = FileDescriptorProto.FromString(file.SerializeToString())
    for message in copy.message_type:
        message.name = _renamed(f"{copy.package}.{message.name}", form).rpartition(".")[2]
    fields, pending = list(copy.extension), list(copy.message_type)
    while pending:
        message = pending.pop()
        fields += [*message.field, *message.extension]
        pending += message.nested_type
    for field in fields:
        if field.type_name:
            field.type_name = _renamed(field.type_name, form)
    copy.ClearField("service")  # services could still refer to the old type names
    return copy


def _renamed(name: str, form: frozenset[str]) -> str:
    return f"{name}Fields" if name.removeprefix(".") in form else name


def _places_in_text(source: str, file: Any) -> dict[str, Place]:
    """The places of the messages that a .proto text declares, by full name. Empty if `source` is no such text."""

    def places(block: Block, scope: str, around: Place) -> Iterator[tuple[str, Place]]:
        for index, each in enumerate(block.blocks("message")):
            yield within(scope, each.name), (*around, index)
            yield from places(each, within(scope, each.name), (*around, index))

    if any(each.nested_type for each in file.message_type):
        with suppress(ValueError):
            return dict(places(parse_proto(source), file.package, ()))
    return {}


def _messages(
    descriptors: Iterable[Any], in_text: Mapping[str, Place], around: Place = (), around_without_maps: Place = ()
) -> Iterator[_Message]:
    declared = [(index, each) for index, each in enumerate(descriptors) if not each.GetOptions().map_entry]
    for index_without_maps, (index, each) in enumerate(declared):
        names = frozenset(name for field in each.fields for name in (field.name, field.json_name))
        printed = frozenset(field.name for field in each.fields if not field.has_presence)
        places = (*around, index), (*around_without_maps, index_without_maps)
        yield _Message(each.full_name, (*places, in_text.get(each.full_name, places[0])), names, printed)
        yield from _messages(each.nested_types, in_text, *places)


def _index_doubts(message: _Message, value: dict[str, Any]) -> Iterator[Doubt]:
    if INDEXES not in value and len(set(message.places)) > 1:
        yield wrong(
            f"is the message {message.name}, which some clients would read as another type, because they number the "
            f"messages after a map differently: {_index_choices(message)}"
        )


def _index_choices(message: _Message) -> str:
    choices = [f"{list(place)} for {who}" for who, place in zip(_WAYS_TO_COUNT, message.places, strict=True)]
    return f'give "{INDEXES}" for your consumers: {"; ".join(choices)}'


def _is_complete(parsed: Any) -> bool:
    """Whether a parsed message has no fields that its schema does not know. Removes any such fields."""
    size = len(parsed.SerializePartialToString())
    parsed.DiscardUnknownFields()
    return size == len(parsed.SerializePartialToString())


def _split(payload: bytes) -> tuple[Place, bytes]:
    """The indexes with which a payload begins, and the bytes of its message. Raises ValueError."""
    place = []
    try:
        count, position = read_varint(payload, 0)
        for _ in range(count):
            index, position = read_varint(payload, position)
            place.append(index)
    except (IndexError, KafkaError):
        raise ValueError("are cut off, or were not written with it") from None
    if count < 0:
        raise ValueError("belong to a message that it does not have")
    return tuple(place) or (0,), payload[position:]


def _place_bytes(place: Place) -> bytes:
    return b"\0" if place == (0,) else b"".join(map(encode_varint, (len(place), *place)))


def _exact(value: Any) -> Any:
    """The same value with numbers in a form that the JSON mapping reads without a change."""
    if isinstance(value, dict):
        return {name: _exact(each) for name, each in value.items()}
    if isinstance(value, list):
        return [_exact(each) for each in value]
    if isinstance(value, float) and 2**53 <= abs(value) <= 2**64:
        number = Decimal(str(value))
        return int(number) if number == int(number) else value
    if isinstance(value, float) and abs(value) == _FLOAT_MAX:
        return int(value)  # `json_format` refuses this float as too large, but accepts it as an int
    return value
