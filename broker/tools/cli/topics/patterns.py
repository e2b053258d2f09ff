"""Topics that are chosen with a regular expression, as with `--topic` of kafka-topics and kafka-get-offsets.

Kafka reads every value as a pattern, so `--delete --topic a.b` also deletes `a-b`. Here, a valid name is only a name.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from typing import Annotated

import typer

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.errors import UnknownTopic
from millstream.broker.text.patterns import name_matcher
from millstream.protocol import TopicPartition

Matching = Annotated[
    list[str] | None,
    typer.Option("--matching", metavar="REGEX", help="Topics whose whole name matches this regular expression."),
]

# Matches a topic name that is no pattern. `offsets` accepts partitions after the name.
_NAME = re.compile(r"[a-zA-Z0-9._-]*(:[0-9,]*)?")
# Matches the commas in a list such as `orders, payments`, which Kafka's tools accept, but not the comma in {1,3}.
_LIST_COMMA = re.compile(r",(?![0-9]*\})")
_RANGE = re.compile(r"([0-9]{0,10})(-?)([0-9]{0,10})")


def names_or_patterns(arguments: Sequence[str]) -> list[str]:
    """The command-line arguments, with `--matching` in place of each `--topic` whose value is a pattern or a list."""
    return _replaced(arguments, is_filter=False)


def name_filters(arguments: Sequence[str]) -> list[str]:
    """Replace every `--topic` with `--matching`, for a command that has no topics as arguments."""
    return _replaced(arguments, is_filter=True)


def _replaced(arguments: Sequence[str], *, is_filter: bool) -> list[str]:
    replaced: list[str] = []
    rest = list(arguments)
    while rest and rest[0] != "--":
        argument = rest.pop(0)
        option, has_value, value = argument.partition("=")
        if option != "--topic" or not (has_value or rest):
            replaced.append(argument)
            continue
        value = value if has_value else rest.pop(0)
        if not _NAME.fullmatch(value):
            replaced += ["--matching", pattern_of(value)]
        else:
            replaced += ["--matching", re.escape(value)] if is_filter else ["--topic", value]
    return replaced + rest


def pattern_of(value: str) -> str:
    """Turn a list of names and patterns into one regular expression. Dots in plain names are escaped."""
    items = _LIST_COMMA.split(value.replace(" ", "").strip("\"'"))
    return "|".join(item.replace(".", r"\.") if _NAME.fullmatch(item) else item for item in items)


def matching_topics(client: Client, patterns: Sequence[str], *, internal: bool) -> list[str]:
    """The sorted names that match one of the patterns. Raises KafkaError if a pattern is invalid."""
    matchers = [name_matcher(pattern) for pattern in patterns]
    names = [topic.name or "" for topic in client.topics(None) if internal or not topic.is_internal]
    return [name for name in names if any(matches(name) for matches in matchers)]


def chosen_topics(
    client: Client,
    names: Sequence[str] | None,
    patterns: Sequence[str] | None,
    *,
    internal: bool,
    may_be_none: bool = False,
    needs_name: Callable[[str], object] = lambda topic: False,
) -> list[str]:
    """The named topics, and those that match, unless `needs_name` is true for them.

    Raises UnknownTopic if the patterns match nothing."""
    if not names and not patterns:
        raise typer.BadParameter("name a topic, such as orders, or use --matching 'orders.*'", param_hint="TOPIC")
    found = matching_topics(client, patterns, internal=internal) if patterns else []
    found = [topic for topic in found if not needs_name(topic)]
    if patterns and not found and not may_be_none:
        raise UnknownTopic(f"no topic matches the regular expression {' or '.join(patterns)}")
    return list(dict.fromkeys([*(names or ()), *found]))


def partition_range(text: str) -> range:
    """Parse `3`, `1-3`, `1-` or `-3` as kafka-get-offsets does: the end is exclusive. An empty text means all."""
    found = _RANGE.fullmatch(text.strip())
    if found is None or (found[3] and not found[2]):
        raise typer.BadParameter(f"{text!r} must be a partition such as 3, or a range such as 0-4")
    first, dash, end = found.groups()
    return range(int(first or 0), int(first) + 1 if first and not dash else int(end or sys.maxsize))


def matching_partitions(client: Client, rules: str, *, internal: bool) -> list[TopicPartition]:
    """The partitions that match one of rules such as `orders:0,web-.*:1-3`."""
    parts = [rule.partition(":") for rule in _LIST_COMMA.split(rules)]
    wanted = [(name_matcher(pattern_of(topic or ".*")), partition_range(numbers)) for topic, _, numbers in parts]
    found = partitions_in(topic for topic in client.topics(None) if internal or not topic.is_internal)
    return sorted(one for one in found if any(one[1] in numbers and matches(one[0]) for matches, numbers in wanted))
