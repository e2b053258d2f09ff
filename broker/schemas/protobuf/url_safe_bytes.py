"""Rewrites the bytes fields of a JSON value in the URL-safe alphabet of Base64.

Protobuf's JSON mapping prints + and /, but its parser for Python reads bytes with `urlsafe_b64decode`. Python 3.15
warns of these characters there, and later versions will drop them without an error.
"""

from __future__ import annotations

from typing import Any

from google.protobuf.descriptor import FieldDescriptor

_ANY = "google.protobuf.Any"
# The files whose messages have a JSON form of their own, without bytes.
_WITHOUT_BYTES = {f"google/protobuf/{name}.proto" for name in ("struct", "timestamp", "duration", "field_mask")}


class UrlSafeBytes:
    """For the values of one schema. What does not fit the schema stays as it is, and the parser then refuses it."""

    def __init__(self) -> None:
        self._fields: dict[Any, dict[str, Any]] = {}

    def of(self, message: Any, value: Any) -> Any:
        """A copy of `value`, which is JSON for the descriptor `message`."""
        if message.full_name == "google.protobuf.BytesValue":
            return _url_safe(value)
        if not isinstance(value, dict) or message.file.name in _WITHOUT_BYTES:
            return value
        if message.full_name == _ANY:
            return self._of_any(message.file.pool, value)
        fields = self._fields_of(message)
        return {name: self._of_field(fields[name], each) if name in fields else each for name, each in value.items()}

    def _of_any(self, pool: Any, value: dict[str, Any]) -> Any:
        try:
            message = pool.FindMessageTypeByName(str(value.get("@type")).rpartition("/")[2])
        except (KeyError, ValueError, TypeError):
            return value
        if message.full_name in (_ANY, "google.protobuf.BytesValue"):
            return {name: self.of(message, each) if name == "value" else each for name, each in value.items()}
        return self.of(message, value)

    def _of_field(self, field: Any, value: Any) -> Any:
        if isinstance(value, list):
            return [self._of_field(field, each) for each in value]
        if field.message_type is None:
            return _url_safe(value) if field.type == FieldDescriptor.TYPE_BYTES else value
        if field.message_type.GetOptions().map_entry and isinstance(value, dict):
            item = field.message_type.fields_by_name["value"]
            return {key: self._of_field(item, each) for key, each in value.items()}
        return self.of(field.message_type, value)

    def _fields_of(self, message: Any) -> dict[str, Any]:
        """The fields that can contain bytes, by all names that JSON may use. As in the parser, a JSON name wins."""
        if message not in self._fields:
            fields = {each.name: each for each in message.fields} | {each.json_name: each for each in message.fields}
            fields |= {f"[{each.full_name}]": each for each in message.file.pool.FindAllExtensions(message)}
            self._fields[message] = {name: each for name, each in fields.items() if _may_have_bytes(each)}
        return self._fields[message]


def _may_have_bytes(field: Any) -> bool:
    return field.message_type is not None or field.type == FieldDescriptor.TYPE_BYTES


def _url_safe(value: Any) -> Any:
    return value.replace("+", "-").replace("/", "_") if isinstance(value, str) else value
