"""Reads the records and settings that a test passes, and refuses those that can mean something else."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterable, Mapping
from os import PathLike
from pathlib import Path
from typing import Any, TypeAlias

from millstream.broker.tools.testing.host_process import ClusterError

Content: TypeAlias = bytes | str
Headers: TypeAlias = Mapping[str, Content | None] | Iterable[tuple[str, Content | None]]
Keyed: TypeAlias = tuple[Content | None, Content | None] | tuple[Content | None, Content | None, Headers]
Records: TypeAlias = Content | Iterable[Content | Keyed]
# The key, value and headers of a record.
Parts: TypeAlias = tuple[Any, Any, list[tuple[str, bytes | None]]]

_AMBIGUOUS_TUPLE = "a tuple can mean one record or several. For one, pass [(key, value)]. For several, pass a list"


def warn(text: str) -> None:
    """Warn at the line of the test. Even with `-W error` this raises nothing, because the call may be intended."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("millstream.broker."):
        frame, level = frame.f_back, level + 1
    try:
        warnings.warn(text, stacklevel=level)
    except UserWarning as warning:
        warnings.showwarning(warning, UserWarning, frame.f_code.co_filename, frame.f_lineno)


def plain_records(records: Any) -> list[Parts]:
    """The records of `produce`, with keys and values as bytes. Raises TypeError."""
    if isinstance(records, tuple) and _may_be_one_record(records):
        raise TypeError(_AMBIGUOUS_TUPLE)
    listed = [records] if isinstance(records, bytes | str | Mapping) else records
    return [(as_bytes(key), as_bytes(value), headers) for key, value, headers in map(_parts, listed)]


def records_to_encode(records: Any) -> list[Parts]:
    """The records of `produce` with `encode`. Only a tuple has a key: a list can be a value. Raises TypeError."""
    if isinstance(records, tuple):
        raise TypeError(_AMBIGUOUS_TUPLE)
    is_one = isinstance(records, bytes | str | Mapping) or not isinstance(records, Iterable)
    listed = [records] if is_one else list(records)
    if any(isinstance(each, tuple) and len(each) not in (2, 3) for each in listed):
        raise TypeError("a tuple is (key, value) or (key, value, headers): use a list for an array")
    return [_parts(each) if isinstance(each, tuple) else (None, each, []) for each in listed]


def _may_be_one_record(items: tuple[object, ...]) -> bool:
    """A third item would be the headers, which are never text."""
    has_length = len(items) == 2 or (len(items) == 3 and not isinstance(items[2], bytes | str))
    return has_length and all(isinstance(each, bytes | str | None) for each in items[:2])


def _parts(record: Any) -> Parts:
    match record:
        case (key, value):
            return key, value, []
        case (key, value, headers):
            return key, value, header_list(headers)
        case _:
            return None, record, []


def header_list(headers: Headers | None) -> list[tuple[str, bytes | None]]:
    found = []
    for header in headers.items() if isinstance(headers, Mapping) else headers or ():
        match header:
            case (str() as name, bytes() | str() | None as value):
                found.append((name, as_bytes(value)))
            case _:
                raise TypeError('headers are a dict or a list of tuples, with text or bytes: {"source": "shop"}')
    return found


def as_bytes(content: object) -> bytes | None:
    if isinstance(content, str):
        return content.encode()
    if not isinstance(content, bytes | None):
        raise TypeError(
            f"a record is bytes, text, or a tuple of key and value, not {type(content).__name__}: use json.dumps for "
            "other values, or encode=True if the topic has a schema"
        )
    return None if content is None else bytes(content)  # compiled code accepts no subclass


def setting_texts(settings: Mapping[str, object] | None) -> dict[str, str]:
    """Settings of a broker or a topic, as text in Kafka's format. Raises TypeError."""
    return {name: _setting_text(name, value) for name, value in (settings or {}).items()}


def with_setup_file(settings: dict[str, str], setup: str | PathLike[str] | None) -> dict[str, str]:
    """`settings`, with the set-up file as setup.file. Raises ClusterError if they name another one."""
    if setup is None:
        return settings
    path = Path(setup).absolute()
    if Path(settings.get("setup.file") or path).absolute() != path:
        raise ClusterError(f"a cluster has only one set-up file: remove {setup}, or the setting setup.file")
    return {**settings, "setup.file": str(path)}


def _setting_text(name: str, value: object) -> str:
    match value:
        case bool():
            return str(value).lower()
        case bytes():
            return value.decode()
        case list() | tuple() | set() | frozenset():
            # The name of a user can contain commas.
            return (";" if name == "super.users" else ",").join(_setting_text(name, each) for each in value)
        case None:
            raise TypeError(f"the setting {name} cannot be None. For its default, leave the setting out")
    return str(value)
