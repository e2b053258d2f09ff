"""Parses KAFKA_CREATE_TOPICS, the environment variable with which many compose files create topics.

It lists topics in the form `NAME:PARTITIONS:REPLICAS:CLEANUP_POLICY`.
"""

from __future__ import annotations

import re

from millstream.broker.extensions.setup.description import Place, Setting, Setup, SetupError, Topic
from millstream.broker.extensions.setup.reader import read_count

VARIABLE = "KAFKA_CREATE_TOPICS"

_POLICIES = ("compact", "delete")
# One topic of the list. Topic names cannot contain these separators, so all of them are accepted, whatever
# KAFKA_CREATE_TOPICS_SEPARATOR says.
_ITEM = re.compile(r"[^\s,;|]+")


def topics_from_variable(text: str) -> Setup:
    """Parse the value of KAFKA_CREATE_TOPICS. Each topic needs only its name. Raises SetupError."""
    # `environment: [NAME="..."]` of a compose file leaves the quotation marks in the value.
    text = re.sub(r"""^(["'])(.*)\1$""", r"\2", text.strip(), flags=re.DOTALL)
    items: list[str] = []
    for item in _ITEM.findall(re.sub(r"[ \t]*:[ \t]*", ":", text)):
        if item in _POLICIES and items and items[-1].count(":") == 3:
            items[-1] += f",{item}"  # a second cleanup policy, as in state:1:1:compact,delete
        else:
            items.append(item)
    topics: dict[str, Topic] = {}
    for item in dict.fromkeys(items):
        topic = _topic(item)
        if topics.setdefault(topic.name, topic) is not topic:
            raise SetupError(topic.place, f"the topic {topic.name} is given twice")
    return Setup(topics=topics)


def _topic(item: str) -> Topic:
    place = Place(f"{VARIABLE}, {item}")
    name, *others = item.split(":")
    if not name or len(others) > 3:
        raise SetupError(place, "a topic has the form NAME:PARTITIONS:REPLICAS, or with :compact at the end")
    partitions, replicas, policy = [*others, "", "", ""][:3]
    return Topic(
        place,
        name,
        read_count(place, "partitions", partitions) if partitions else None,
        read_count(place, "replicas", replicas) if replicas else None,
        {"cleanup.policy": Setting(place, policy)} if policy else {},
    )
