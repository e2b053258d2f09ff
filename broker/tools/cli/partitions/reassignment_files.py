"""The JSON files of Kafka's tools that name partitions.

| file | tool |
|---|---|
| `{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[2,3]}]}` | kafka-reassign-partitions |
| `{"version":1,"topics":[{"topic":"orders"}]}` | kafka-reassign-partitions --generate |
| `{"partitions":[{"topic":"orders","partition":0}]}` | kafka-leader-election |
| `{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":7}]}` | kafka-delete-records |

The functions that read a file raise OSError, or typer.BadParameter if its content is wrong.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import typer

from millstream.broker.text.exact_json import parse_json
from millstream.broker.text.files import TextFileError, read_text_file
from millstream.broker.text.topic_names import TOPIC_NAME_LENGTH_MAX

VERSION = 1
# The entry in a partition's "log_dirs" that lets the broker choose the data directory.
ANY_DIRECTORY = "any"
SHOWN_LENGTH_MAX = 200


def read_replicas(path: str) -> tuple[dict[tuple[str, int], list[int]], dict[int, set[str]]]:
    """The new replicas of each partition, and the data directories that the file expects on each node.

    Kafka's tool names the directories in its rollback plans."""
    replicas = {}
    expected: dict[int, set[str]] = {}
    for one in _read(path, "partitions", {"topic": str, "partition": int, "replicas": list}):
        if not all(type(node) is int for node in one["replicas"]):
            raise typer.BadParameter(f"{path}: the replicas must be the ids of nodes, unlike {_shown(one)}")
        key = one["topic"], one["partition"]
        if key in replicas:
            raise typer.BadParameter(f"{path} names partition {key[0]}-{key[1]} twice")
        replicas[key] = one["replicas"]
        if (named := one.get("log_dirs")) is None:
            continue
        directories = named if isinstance(named, list) else [named]
        if len(directories) != len(replicas[key]):
            raise typer.BadParameter(f'{path}: partition {key[0]}-{key[1]} needs one of "log_dirs" for each replica')
        for node_id, directory in zip(replicas[key], directories, strict=True):
            if directory != ANY_DIRECTORY:
                expected.setdefault(node_id, set()).add(str(directory))
    return replicas, expected


def read_partitions(path: str) -> list[str]:
    """The partitions as arguments of our commands, such as `orders:0`."""
    return [f"{one['topic']}:{one['partition']}" for one in _read(path, "partitions", {"topic": str, "partition": int})]


def read_offsets(path: str) -> dict[tuple[str, int], int]:
    """The offset of each partition before which records are deleted. -1 means its end."""
    offsets: dict[tuple[str, int], int] = {}
    for one in _read(path, "partitions", {"topic": str, "partition": int, "offset": int}):
        key = one["topic"], one["partition"]
        if key in offsets:
            raise typer.BadParameter(f"{path} names partition {key[0]}-{key[1]} twice")
        if one["offset"] < -1:
            raise typer.BadParameter(f"{path}: {one['offset']} is not an offset. -1 means the end of the partition")
        offsets[key] = one["offset"]
    return offsets


def read_topics(path: str) -> list[str]:
    return [one["topic"] for one in _read(path, "topics", {"topic": str})]


def replicas_as_json(replicas: Mapping[tuple[str, int], Sequence[int]]) -> str:
    """The content of a file that `read_replicas` reads."""
    partitions = [
        {"topic": topic, "partition": partition, "replicas": list(nodes)}
        for (topic, partition), nodes in sorted(replicas.items())
    ]
    return json.dumps({"version": VERSION, "partitions": partitions}, separators=(",", ":"), ensure_ascii=False)


def _read(path: str, key: str, fields: Mapping[str, type]) -> list[dict[str, Any]]:
    """The objects in the list `key` of the file. All of them have `fields` with these types."""
    try:
        content = parse_json(read_text_file(path))
    except TextFileError as error:
        raise typer.BadParameter(f"{path} {error}") from None
    except ValueError as error:
        raise typer.BadParameter(f"{path} is not valid JSON: {error}") from None
    if not isinstance(content, dict) or content.get("version", VERSION) != VERSION:
        raise typer.BadParameter(f"{path} is not a file of version {VERSION} for Kafka's tools")
    objects = content.get(key)
    if not isinstance(objects, list) or not objects:
        raise typer.BadParameter(f"{path} has no {key}")
    for one in objects:
        if not isinstance(one, dict) or not all(type(one.get(name)) is kind for name, kind in fields.items()):
            raise typer.BadParameter(f"{path}: each of the {key} needs {' and '.join(fields)}, unlike {_shown(one)}")
        if "topic" in fields and len(one["topic"]) > TOPIC_NAME_LENGTH_MAX:
            raise typer.BadParameter(f"{path}: the name of a topic is too long in {_shown(one)}")
    return objects


def _shown(value: Any) -> str:
    text = json.dumps(value)
    return text if len(text) <= SHOWN_LENGTH_MAX else f"{text[:SHOWN_LENGTH_MAX]}..."
