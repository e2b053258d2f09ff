"""`millstream log dump`: prints the contents of a file in the data directory.

Each package decodes the files that it writes; this module only selects the decoder. The files are opened read-only.
They may be damaged or incomplete, for example after the broker was killed.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.broker.client.errors import InvalidArgument
from millstream.broker.record_files.json_export import plain_field
from millstream.broker.tools.cli.options import Json
from millstream.broker.tools.cli.output import format_cell, show, show_json
from millstream.protocol.records import Buffer, Record

if TYPE_CHECKING:
    from millstream.broker.metadata import ConfigRecord

app = typer.Typer(no_args_is_help=True, help="Show the contents of the files in a data directory.")

Item = dict[str, Any]

METADATA_DIRECTORY = "metadata"
METADATA_SNAPSHOT = "snapshot"
TRANSACTION_STATE = "__transaction_state"
SHARE_GROUP_STATE = "__share_group_state"
TEXT_FILES = {"meta.properties", ".kafka_cleanshutdown"}


@app.command("dump")
def dump(
    path: Annotated[str, typer.Argument(metavar="FILE", help="A segment, index, snapshot, checkpoint or WAL file.")],
    records: Annotated[bool, typer.Option("--records", "-r", help="Include the records of each batch.")] = False,
    as_json: Json = False,
) -> None:
    """Print the contents of a file: one line for each record batch, index entry or WAL entry.

    For the WAL, give a .wal file or the directory that contains them. If the file is damaged, the command prints
    what it can read, and the exit code is 1. The file is never changed.

    \b
    Examples:
      millstream log dump data/orders-0/00000000000000000000.log --records
      millstream log dump data/orders-0/00000000000000000000.timeindex --json
      millstream log dump data/journal
    """
    if not os.path.exists(path):
        raise InvalidArgument(f"{path} does not exist")
    damaged = False
    for item in dump_path(path, records=records):
        damaged = damaged or "problem" in item
        if as_json:
            show_json(item)
        else:
            show("  ".join(f"{name}={format_cell(value)}" for name, value in item.items()))
    if damaged:
        raise typer.Exit(1)


def dump_path(path: str, *, records: bool) -> Iterator[Item]:
    """The contents of a file or journal directory, in order. An item with the key `problem` describes damage."""
    from millstream.broker.log import dump_file, is_log_file

    name = os.path.basename(path)
    if path.endswith(".wal") or os.path.isdir(path):
        yield from _journal(path, records=records)
    elif name == METADATA_SNAPSHOT:
        yield from _metadata_snapshot(path)
    elif is_log_file(name):
        topic = os.path.basename(os.path.dirname(os.path.abspath(path))).rpartition("-")[0]
        to_item = {TRANSACTION_STATE: _transaction, SHARE_GROUP_STATE: _share_state}.get(topic, _item)
        yield from map(to_item, dump_file(name, _content(path), records=records))
    elif name in TEXT_FILES:
        yield from ({"line": line} for line in bytes(_content(path)).decode(errors="backslashreplace").splitlines())
    else:
        raise InvalidArgument(
            f"{path} is not a known file type. Supported: .log, .log.damaged, .log.set-aside, .index, .timeindex, "
            ".txnindex, .snapshot, .wal, checkpoints, partition.metadata, meta.properties, metadata/snapshot and "
            "directories with .wal files"
        )


def _content(path: str) -> Buffer:
    """The bytes of a file. They are memory-mapped, because a segment may be larger than the memory."""
    with open(path, "rb") as file:
        if not os.path.getsize(path):
            return b""  # an empty file cannot be mapped
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))


def _item(found: Item | Record) -> Item:
    if not isinstance(found, Record):
        return found
    headers = [{"key": name, **plain_field("value", value)} for name, value in found.headers]
    contents = plain_field("key", found.key) | plain_field("value", found.value)
    return {"offset": found.offset, "timestamp": found.timestamp, **contents, "headers": headers}


def _transaction(found: Item | Record) -> Item:
    from millstream.broker.transactions import dump_record

    return _decoded(found, dump_record)


def _share_state(found: Item | Record) -> Item:
    from millstream.broker.share_coordinator import dump_record

    return _decoded(found, dump_record)


def _decoded(found: Item | Record, dump_record: Callable[[bytes, bytes | None], Item]) -> Item:
    """The decoded fields of a record of an internal topic."""
    from millstream.protocol.errors import ProtocolError

    if not isinstance(found, Record) or found.key is None:
        return _item(found)
    try:
        fields = dump_record(found.key, found.value)
    except ProtocolError as error:
        return _item(found) | {"problem": str(error)}
    return {"offset": found.offset, "timestamp": found.timestamp} | fields


def _journal(path: str, *, records: bool) -> Iterator[Item]:
    """Entries of the partitions' journal, or of the metadata log, which has the same file format."""
    from millstream.broker.log import dump_journal_entry
    from millstream.wal import DumpProblem, OsFilesystem
    from millstream.wal import dump as dump_journal

    if os.path.isdir(path) and not any(name.endswith(".wal") for name in os.listdir(path)):
        raise InvalidArgument(f"the directory {path} has no .wal files; give a file or a journal directory")
    for found in dump_journal(OsFilesystem(), path):
        where: Item = {"file": os.path.basename(found.path)}
        if isinstance(found, DumpProblem):
            yield where | {"position": found.position, "problem": found.message}
            continue
        where |= {"position": found.frame_position, "sequence": found.sequence}
        if os.path.basename(os.path.dirname(os.path.abspath(found.path))) == METADATA_DIRECTORY:
            yield from _metadata_entry(where, found.kind, found.payload)
        else:
            first, *rest = map(_item, dump_journal_entry(found.kind, found.payload, records=records))
            yield where | first
            yield from rest


def _metadata_entry(where: Item, kind: int, payload: bytes) -> Iterator[Item]:
    from millstream.broker.metadata_log import dump_entry

    for found in dump_entry(kind, payload):
        yield where | (found if isinstance(found, dict) else _metadata_record(found))


def _metadata_snapshot(path: str) -> Iterator[Item]:
    from millstream.broker.metadata_log import dump_snapshot
    from millstream.wal import OsFilesystem

    for found in dump_snapshot(OsFilesystem(), os.path.dirname(os.path.abspath(path))):
        yield found if isinstance(found, dict) else _metadata_record(found)


def _metadata_record(record: object) -> Item:
    """The fields of a metadata record.

    Passwords and the keys of users are hidden, because dumps are attached to bug reports."""
    import msgspec

    from millstream.broker.metadata import ConfigRecord

    fields: Item = msgspec.to_builtins(record)
    secret = {"salt", "stored_key", "server_key"}
    if isinstance(record, ConfigRecord) and record.value is not None and _is_password(record):
        secret.add("value")
    return fields | dict.fromkeys(secret & fields.keys(), "(hidden)")


def _is_password(record: ConfigRecord) -> bool:
    from millstream.broker.config.dynamic_broker_config import broker_definition
    from millstream.broker.text.config_errors import ConfigError
    from millstream.protocol.config_numbers import ResourceType

    if record.resource_type != ResourceType.BROKER:
        return False
    try:
        return broker_definition(record.key).sensitive
    except ConfigError:
        return True  # unknown to this version, so it may be a password
