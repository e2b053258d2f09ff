"""Parses KAFKA_CREATE_TOPICS, the environment variable with which many compose files create topics.

It lists topics in the form `NAME:PARTITIONS:REPLICAS:CLEANUP_POLICY`. After each one, `--config KEY=VALUE` or
`--config=KEY=VALUE` adds a setting.
"""

from __future__ import annotations

import re

from millstream.broker.setup.description import Place, Setting, Setup, SetupError, Topic
from millstream.broker.setup.reader import read_count

VARIABLE = "KAFKA_CREATE_TOPICS"

_POLICIES = ("compact", "delete")
# One topic of the list. Topic names cannot contain these separators, so all of them are accepted, whatever
# KAFKA_CREATE_TOPICS_SEPARATOR says.
_ITEM = re.compile(r"[^\s,;|]+")
_OPTION = "--config="
_CONFIG = re.compile(r"(?<![\w.-])--config[=\s]+")


def topics_from_variable(text: str) -> Setup:
    """Parse the value of KAFKA_CREATE_TOPICS. Each topic needs only its name. Raises SetupError."""
    # `environment: [NAME="..."]` of a compose file leaves the quotation marks in the value.
    text = re.sub(r"""^(["'])(.*)\1$""", r"\2", text.strip(), flags=re.DOTALL)
    items: list[list[str]] = []
    for word in _ITEM.findall(_CONFIG.sub(f" {_OPTION}", re.sub(r"[ \t]*:[ \t]*", ":", text))):
        last = items[-1][-1] if items else ""
        if word in _POLICIES and (last.count(":") == 3 or last.startswith(f"{_OPTION}cleanup.policy=")):
            items[-1][-1] += f",{word}"  # a second cleanup policy, as in state:1:1:compact,delete
        elif word.startswith(_OPTION) and items:
            items[-1].append(word)
        elif word.startswith("--") and (":" not in word or "=" in word):
            advice = f"For a topic with this name, write {word}:1"
            raise SetupError(
                Place(f"{VARIABLE}, {word}"), f"the only option is --config KEY=VALUE, after its topic. {advice}"
            )
        else:
            items.append([word])
    topics: dict[str, Topic] = {}
    for words in dict.fromkeys(map(tuple, items)):
        topic = _topic(*words)
        if topics.setdefault(topic.name, topic) is not topic:
            raise SetupError(topic.place, f"the topic {topic.name} is given twice")
    return Setup(topics=topics)


def _topic(item: str, *options: str) -> Topic:
    place = Place(f"{VARIABLE}, {item}")
    name, *others = item.split(":")
    if not name or len(others) > 3:
        raise SetupError(place, "a topic has the form NAME:PARTITIONS:REPLICAS, or with :compact at the end")
    partitions, replicas, policy = [*others, "", "", ""][:3]
    settings = {"cleanup.policy": Setting(place, policy)} if policy else {}
    for option in options:
        key, separator, value = option.removeprefix(_OPTION).partition("=")
        if not key or not separator:
            raise SetupError(place, "--config needs KEY=VALUE")
        settings[key] = Setting(place, value)  # the last one counts, as with Kafka's tool
    return Topic(
        place,
        name,
        read_count(place, "partitions", partitions) if partitions else None,
        read_count(place, "replicas", replicas) if replicas else None,
        settings,
    )
