"""Reads the log of changes."""

import json
import re

_LOGGER = " millstream.changes: "
_NAME = re.compile(r" ?(\w+)=")


def fields_of(line):
    """The fields of a line without its time and logger. Fails if anything else is in it, or a field twice."""
    fields, position = {}, 0
    while position < len(line):
        name = _NAME.match(line, position)
        assert name[1] not in fields, line
        fields[name[1]], position = json.JSONDecoder().raw_decode(line, name.end())
    return fields


def changes_in(log_text):
    """The fields of all complete lines about changes."""
    lines = [line.partition(_LOGGER)[2] for line in log_text.split("\n")[:-1]]
    return [fields_of(line) for line in lines if line.startswith("user=")]
