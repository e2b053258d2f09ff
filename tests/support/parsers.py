"""The parsers that can be compiled, and their sources, side by side in one process."""

from __future__ import annotations

from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location

from millstream import compiled
from millstream.protocol import KafkaError
from millstream.protocol.records import HEADERS_MAX, PLAIN_BATCH_BYTES_MIN, RecordColumns, read_batch_header

UNPACKED_BYTES_MAX = 1 << 22
PACKAGE = "millstream.protocol."


class Parsers:
    """`load` returns the module for a name in `compiled.MODULES`."""

    def __init__(self, load):
        self.modules = {name.removeprefix(PACKAGE): load(name) for name in compiled.MODULES if name.startswith(PACKAGE)}
        self.walk = self.modules["records.walk"]
        self.plain_batch = self.modules["records.plain_batch"]
        self.decoding = self.modules["records.decoding"]
        self.filtering = self.modules["records.filtering"]
        self.key_table = self.modules["records.key_table"]
        self.produce_bytes = self.modules["produce_bytes"]
        # The only import of one of them by another.
        self.plain_batch.walk_records = self.walk.walk_records

    def read_batch(self, batch):
        """What each parser returns or raises for a batch with a valid length and magic."""
        header = read_batch_header(batch)
        inside = b"before" + batch + b"behind"
        end = len(inside) - 6
        return {
            "walk": outcome(self.walk.walk_records, batch, 61, len(batch), header.record_count, HEADERS_MAX),
            "walk of a view": outcome(self.walk.walk_records, memoryview(inside), 67, end, header.record_count, 2),
            "plain": len(batch) >= PLAIN_BATCH_BYTES_MIN and outcome(self.plain_batch.read_plain_batch, inside, 6, end),
            "header": self.plain_batch.read_header_fields(inside, 6),
            "intact": self.plain_batch.read_intact_header(memoryview(inside)[:end], 6),
            "records": outcome(self.decoding.read_records, batch, 0, header, decompressed_bytes_max=UNPACKED_BYTES_MAX),
            "columns": outcome(self._columns, batch[61:], header),
            "columns without headers": outcome(self._columns, batch[61:], header, False),
            "outlines": outcome(self.decoding.read_outlines, batch[61:], header),
            "filtered": outcome(self._filter, batch, header),
        }

    def _columns(self, block, header, with_headers=True):
        self.decoding.read_columns(block, header, columns := RecordColumns(), with_headers)
        return list(columns)

    def _filter(self, batch, header):
        """What a compaction does with the records."""
        cursor, table = self.filtering.BatchCursor(0, UNPACKED_BYTES_MAX), self.key_table.KeyTable(4096, bytes(16), 2)
        cursor.load(batch, header.partition_leader_epoch, 2**63 - 1)
        if not cursor.advance():
            return None
        cursor.map_keys(table, False)
        count = cursor.select_latest(table, False)
        return table.count, count and (cursor.has_tombstones, cursor.filtered(None), cursor.filtered(7))

    def read_request(self, data, start, end, version):
        """The fields of a Produce request, and a response to it. None if the general decoder must read it."""
        spans = self.produce_bytes.read_produce(data, start, end, version)
        if spans is None:
            return None
        results = [(heading, 2**63 - 1, -1, index) for _, index, _, _, heading in spans[2]]
        return (*spans, self.produce_bytes.produce_response(version, -(2**31), results))


def installed_parsers():
    """Those that the broker uses."""
    return Parsers(import_module)


def source_parsers():
    return Parsers(source_of)


def source_of(name):
    return load_file(name, compiled.stem_of(name) + ".py")


def load_file(name, path):
    """A module that is not in `sys.modules`."""
    spec = spec_from_file_location(f"apart.{name}", path)
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def outcome(function, *arguments, **keywords):
    """The result, or the type, code and message of a KafkaError. Any other exception is a fault."""
    try:
        return function(*arguments, **keywords)
    except KafkaError as error:
        return type(error), error.code, error.message
