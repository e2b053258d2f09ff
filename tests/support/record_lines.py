"""The stages for files of records, applied to one line or one record."""

from typing import NamedTuple

from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.lines import Lines
from millstream.broker.record_files.parsing import NO_SCHEMAS, Reporter
from millstream.broker.record_files.templates import Block
from millstream.broker.record_files.value_lines import ValueRules
from millstream.protocol.records import RecordColumns


class InputRecord(NamedTuple):
    key: object
    value: object
    headers: object = []
    partition: object = None
    timestamp: object = None


def block_of(*texts):
    return Lines(range(1, len(texts) + 1), texts, len(texts))


def line_parser(kind, encoders=NO_SCHEMAS, *, escape="add --as-written", warn=print, **rules):
    """Returns a function from a line to its InputRecord, or to None if the line is skipped."""
    reporter = Reporter(lambda number, sentence: warn(sentence), escape=escape)
    parse_block = InputFormat(kind).parser(reporter, encoders, ValueRules(**rules))

    def parse(line):
        for _, key, value, headers, partition, timestamp in parse_block(block_of(line)).rows():
            return InputRecord(key, value, list(headers), partition, timestamp)
        return None

    return parse


def printed(printer, record, topic="orders", partition=3, count=4):
    return printer(Block(topic, partition, RecordColumns.of([record]), count))
