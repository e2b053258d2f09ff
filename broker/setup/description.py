"""The contents of a set-up file as data classes. Each part has its file and line, for error messages."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from millstream.broker.client.quotas import Entity
from millstream.broker.config import ConfigError
from millstream.broker.config.definition import nearest_name
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.lines import Layout
from millstream.broker.security import Acl
from millstream.protocol import ErrorCode

# The YAML tag with which the author of a file turns off the checks for likely mistakes in one name or value.
AS_WRITTEN = "!as-written"


@dataclass(frozen=True, slots=True)
class Place:
    """Where a part of the set-up was written: a file or an environment variable.

    `line` counts from 1. It is 0 if no particular line is meant."""

    source: str
    line: int = 0

    def __str__(self) -> str:
        return f"{self.source}, line {self.line}" if self.line else self.source


class SetupError(ConfigError):
    """A mistake in a set-up. The message begins with its place, and contains no password.

    `code` is the broker's error, if it was the broker that refused something."""

    def __init__(self, place: Place, sentence: str, *, code: ErrorCode | None = None) -> None:
        super().__init__(f"{place}: {sentence}", key=None)
        self.place = place
        self.sentence = sentence
        self.code = code


def suggestion(word: str, known: Iterable[str], *, min_similarity: float = 0.6) -> str:
    """A question to append to an error, or nothing if no known word is similar."""
    by_lower_case = {each.lower(): each for each in known}
    nearest = nearest_name(word.lower(), by_lower_case, min_similarity=min_similarity)
    return f"; did you mean {by_lower_case[nearest]}?" if nearest else ""


@dataclass(frozen=True, slots=True)
class Setting:
    place: Place
    value: str


def texts_of(settings: Mapping[str, Setting]) -> dict[str, str]:
    return {name: setting.value for name, setting in settings.items()}


@dataclass(frozen=True, slots=True)
class RecordsFile:
    """A file with the records that a new topic is filled with, in an input format of `millstream produce`.

    A `partitioner` overrules the partitions of keys. `refusal` only counts while the topic lacks the records."""

    place: Place
    path: str
    format: InputFormat = InputFormat.VALUE
    key_separator: str | None = None
    is_as_written: bool = False
    partitioner: Partitioner | None = None
    refusal: SetupError | None = None
    layout: Layout | None = None


@dataclass(frozen=True, slots=True)
class Count:
    place: Place
    number: int


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic of the set-up.

    Without `partitions` or `replicas`, a new topic gets the broker's default, and an existing one may have any.
    Only with `accepts_loss` may its settings delete records that it has."""

    place: Place
    name: str
    partitions: Count | None = None
    replicas: Count | None = None
    settings: Mapping[str, Setting] = field(default_factory=dict)
    records: RecordsFile | None = None
    accepts_loss: bool = False


@dataclass(frozen=True, slots=True)
class Group:
    place: Place
    name: str
    settings: Mapping[str, Setting]


@dataclass(frozen=True, slots=True)
class Subject:
    """A schema of the registry. `references` has the `key` of a schema, or a subject, for each name in the text.

    If the file has several versions of the subject, `previous` is the key of the one before. `earlier_version` counts
    them from 1, and is None for the latest."""

    place: Place
    name: str
    type: str
    text: str
    compatibility: str | None
    references: Mapping[str, str]
    previous: str | None = None
    earlier_version: int | None = None

    @property
    def key(self) -> str:
        """Its key in `Setup.schemas`."""
        return schema_key(self.name, self.earlier_version)


def schema_key(subject: str, earlier_version: int | None) -> str:
    return subject if earlier_version is None else f"{subject}, version {earlier_version}"


@dataclass(frozen=True, slots=True)
class User:
    place: Place
    name: str
    password: str = field(repr=False)
    mechanisms: Sequence[str]


@dataclass(frozen=True, slots=True)
class Quota:
    place: Place
    entity: Entity
    values: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class Mirror:
    """`settings` also have those for which the file has keys of their own, such as `to`. They can have passwords."""

    place: Place
    name: str
    settings: Mapping[str, Setting] = field(repr=False)

    @property
    def texts(self) -> dict[str, str]:
        return texts_of(self.settings)


@dataclass(frozen=True, slots=True)
class Setup:
    """Everything that a set-up asks for. `Setup()` asks for nothing. A schema comes after those that it refers to,
    and after its earlier versions."""

    topics: Mapping[str, Topic] = field(default_factory=dict)
    groups: Mapping[str, Group] = field(default_factory=dict)
    schemas: Mapping[str, Subject] = field(default_factory=dict)
    users: Mapping[str, User] = field(default_factory=dict)
    acls: Mapping[Acl, Place] = field(default_factory=dict)
    quotas: Mapping[Entity, Quota] = field(default_factory=dict)
    mirrors: Mapping[str, Mirror] = field(default_factory=dict)
    # The sections that the file has, also empty ones.
    sections: frozenset[str] = field(default=frozenset(), compare=False)

    def with_replicas_max(self, limit: int | None) -> Setup:
        """This set-up with at most `limit` replicas of each topic. None is no limit."""
        topics = dict(self.topics)
        for name, topic in self.topics.items():
            if limit is not None and topic.replicas and topic.replicas.number > limit:
                topics[name] = replace(topic, replicas=replace(topic.replicas, number=limit))
        return replace(self, topics=topics)

    def __or__(self, other: Setup) -> Setup:
        """Both set-ups. If both describe a topic or something else, `other` decides about it."""
        return Setup(
            {**self.topics, **other.topics},
            {**self.groups, **other.groups},
            {**self.schemas, **other.schemas},
            {**self.users, **other.users},
            {**self.acls, **other.acls},
            {**self.quotas, **other.quotas},
            {**self.mirrors, **other.mirrors},
            self.sections | other.sections,
        )
