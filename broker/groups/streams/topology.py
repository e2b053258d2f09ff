"""The topology of an application: which topics its subtopologies read and write, and how many tasks that makes.

Internal topics need not exist. Their number of partitions follows from the topics that do:
- A repartition topic has the count that the application demands, or as many partitions as the largest topic that its
  writers read.
- Topics of a copartition group have equal counts, so that records with the same key are processed together.
- A changelog has a partition for each task of its subtopology.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from millstream.broker.metadata import is_internal, name_some, topic_name_problem
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.streams_group_records import StreamsGroupTopologyValue
from millstream.protocol.messages.streams_groups import Subtopology, TopicInfo

# The most topic names that a topology may contain. Checking this many takes a few milliseconds.
SIZE_MAX = 5_000
# The most tasks that a topology may have. SIZE_MAX does not limit them: a few topics with many partitions can result in
# millions of tasks.
TASKS_MAX = 20_000


class StatusCode(IntEnum):
    """Why members do not get tasks yet, or should stop. The values are Kafka's."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


@dataclass(frozen=True, slots=True)
class Problem:
    code: StatusCode
    detail: str


@dataclass(frozen=True, slots=True)
class Layout:
    """The partition and task counts of a topology, derived from the topics that exist.

    `partition_counts` has the count of each topic for which it is known, including internal topics still to be created.
    `task_counts` has the count of each subtopology. It is empty if a `problem` keeps the topology from running."""

    problem: Problem | None
    partition_counts: Mapping[str, int] = field(default_factory=dict)
    task_counts: Mapping[str, int] = field(default_factory=dict)
    missing: Sequence[TopicInfo] = ()


class _Mismatch(Exception):
    """The topology cannot run with these numbers of partitions."""


def input_topics(subtopology: Subtopology) -> list[str]:
    return [*subtopology.source_topics, *(topic.name for topic in subtopology.repartition_source_topics)]


def internal_topics(topology: StreamsGroupTopologyValue) -> Iterator[TopicInfo]:
    for subtopology in topology.subtopologies:
        yield from subtopology.repartition_source_topics
        yield from subtopology.state_changelog_topics


def topic_names(topology: StreamsGroupTopologyValue) -> frozenset[str]:
    """All topics that the topology names."""
    names = {topic.name for topic in internal_topics(topology)}
    for subtopology in topology.subtopologies:
        names.update(subtopology.source_topics, subtopology.repartition_sink_topics)
    return frozenset(names)


# --- checks that need no topics ------------------------------------------------------------------------------------


def check_topology(topology: StreamsGroupTopologyValue) -> None:
    """Check the size and the structure of a topology. Raises INVALID_REQUEST or STREAMS_INVALID_TOPOLOGY."""
    if len(topology.subtopologies) > SIZE_MAX or sum(map(_size, topology.subtopologies)) > SIZE_MAX:
        raise KafkaError(ErrorCode.STREAMS_INVALID_TOPOLOGY, f"a topology can name at most {SIZE_MAX} topics")
    if any(subtopology.source_topic_regex for subtopology in topology.subtopologies):
        raise KafkaError(ErrorCode.INVALID_REQUEST, "source topics must be named: patterns are not supported")
    problem = next(_problems(topology), None)
    if problem is not None:
        raise KafkaError(ErrorCode.STREAMS_INVALID_TOPOLOGY, problem)


def _size(subtopology: Subtopology) -> int:
    names = (
        subtopology.source_topics,
        subtopology.repartition_sink_topics,
        subtopology.repartition_source_topics,
        subtopology.state_changelog_topics,
    )
    groups = subtopology.copartition_groups
    copartitioned = [len(each.source_topics) + len(each.repartition_source_topics) for each in groups]
    return sum([len(each) for each in names]) + sum(copartitioned)


def _problems(topology: StreamsGroupTopologyValue) -> Iterator[str]:
    if topology.epoch < 0:
        yield f"{topology.epoch} is not a valid topology epoch"
    ids = [subtopology.subtopology_id for subtopology in topology.subtopologies]
    if len(set(ids)) < len(ids):
        yield "two subtopologies have the same id"
    for name in sorted(topic_names(topology)):
        if is_internal(name):
            yield f"{name} is an internal topic of the broker"
        elif reason := topic_name_problem(name):
            yield f"{name!r} is not a valid topic name: {reason}"
    for subtopology in topology.subtopologies:
        yield from _problems_of(subtopology)
    yield from _unresolved(topology)


def _problems_of(subtopology: Subtopology) -> Iterator[str]:
    about = f"subtopology {subtopology.subtopology_id}"
    if not input_topics(subtopology):
        yield f"{about} reads no topics"
    for topic in subtopology.state_changelog_topics:
        if topic.partitions != 0:
            yield f"the changelog {topic.name} must not have a fixed number of partitions"
    for topic in subtopology.repartition_source_topics:
        if topic.partitions < 0:
            yield f"the repartition topic {topic.name} cannot have {topic.partitions} partitions"
    for group in subtopology.copartition_groups:
        positions = (
            (group.source_topics, subtopology.source_topics),
            (group.repartition_source_topics, subtopology.repartition_source_topics),
        )
        if any(not 0 <= index < len(topics) for indexes, topics in positions for index in indexes):
            yield f"{about} has a copartition group with unknown topics"


def _unresolved(topology: StreamsGroupTopologyValue) -> Iterator[str]:
    sources = {name for subtopology in topology.subtopologies for name in subtopology.source_topics}
    known = _decide_repartition_topics(topology, dict.fromkeys(sources, 1))
    for subtopology in topology.subtopologies:
        for topic in subtopology.repartition_source_topics:
            if topic.name not in known:
                yield (
                    f"the number of partitions of the repartition topic {topic.name} is unknown: no subtopology that "
                    "reads other topics writes to it"
                )


# --- layout --------------------------------------------------------------------------------------------------------


def lay_out(topology: StreamsGroupTopologyValue, existing: Mapping[str, int]) -> Layout:
    """Work out the partition counts of internal topics, and the number of tasks of each subtopology.

    `existing` has the number of partitions of each existing topic. The topology has passed `check_topology`."""
    sources = {name for subtopology in topology.subtopologies for name in subtopology.source_topics}
    absent = sorted(sources - existing.keys())
    if absent:
        return Layout(Problem(StatusCode.MISSING_SOURCE_TOPICS, f"create these source topics: {name_some(absent)}"))
    counts = _decide_repartition_topics(topology, {name: existing[name] for name in sources})
    try:
        for subtopology in topology.subtopologies:
            for names, flexible in _copartitioned(subtopology):
                _equalize(names, flexible, counts)
        tasks = {
            subtopology.subtopology_id: max(counts[name] for name in input_topics(subtopology))
            for subtopology in topology.subtopologies
        }
        if sum(tasks.values()) > TASKS_MAX:
            raise _Mismatch(f"the topology has {sum(tasks.values())} tasks, but at most {TASKS_MAX} are possible")
        for subtopology in topology.subtopologies:
            for topic in subtopology.state_changelog_topics:
                counts[topic.name] = tasks[subtopology.subtopology_id]
        _check_existing(topology, counts, existing)
    except _Mismatch as mismatch:
        return Layout(Problem(StatusCode.INCORRECTLY_PARTITIONED_TOPICS, str(mismatch)))
    missing = {topic.name: topic for topic in internal_topics(topology) if topic.name not in existing}
    if not missing:
        return Layout(None, counts, tasks)
    problem = Problem(StatusCode.MISSING_INTERNAL_TOPICS, f"internal topics are missing: {name_some(sorted(missing))}")
    return Layout(problem, counts, missing=[missing[name] for name in sorted(missing)])


def _decide_repartition_topics(topology: StreamsGroupTopologyValue, sources: Mapping[str, int]) -> dict[str, int]:
    """Returns the partition counts of `sources`, and of all repartition topics whose count can be determined."""
    fixed = {
        topic.name: topic.partitions
        for subtopology in topology.subtopologies
        for topic in subtopology.repartition_source_topics
        if topic.partitions > 0
    }
    flow = _Flow(topology.subtopologies, {**sources, **fixed})
    # Begin with the subtopologies whose inputs all have known partition counts. Any that remain are part of a cycle,
    # and use only their known inputs.
    flow.run([each for each in topology.subtopologies if not flow.unknown_inputs[each.subtopology_id]])
    for subtopology in topology.subtopologies:
        if subtopology.subtopology_id not in flow.done and flow.partitions_read(subtopology):
            flow.run([subtopology])
    return flow.counts


class _Flow:
    """Derives the partition counts of repartition topics, by following the data flow from the source topics.

    The results are added to `counts`."""

    def __init__(self, subtopologies: Iterable[Subtopology], counts: dict[str, int]) -> None:
        self.counts = counts
        self.done: set[str] = set()
        self.unknown_inputs: dict[str, int] = {}
        self._readers: dict[str, list[Subtopology]] = {}
        self._missing_writers: Counter[str] = Counter()
        self._largest: dict[str, int] = {}
        for subtopology in subtopologies:
            unknown = set(input_topics(subtopology)) - counts.keys()
            self.unknown_inputs[subtopology.subtopology_id] = len(unknown)
            for name in unknown:
                self._readers.setdefault(name, []).append(subtopology)
            self._missing_writers.update(set(subtopology.repartition_sink_topics) - counts.keys())

    def partitions_read(self, subtopology: Subtopology) -> int:
        """The number of partitions of the largest known input topic, or 0."""
        return max([self.counts.get(name, 0) for name in input_topics(subtopology)], default=0)

    def run(self, ready: list[Subtopology]) -> None:
        """Derive the partition counts of the repartition topics that the `ready` subtopologies write.

        Continues with each subtopology whose input counts are then all known."""
        while ready:
            writer = ready.pop()
            if writer.subtopology_id in self.done:
                continue
            self.done.add(writer.subtopology_id)
            size = self.partitions_read(writer)
            for name in set(writer.repartition_sink_topics) - self.counts.keys():
                self._largest[name] = max(size, self._largest.get(name, 0))
                self._missing_writers[name] -= 1
                if not self._missing_writers[name]:
                    self.counts[name] = self._largest[name]
                    ready += self._ready_readers(name)

    def _ready_readers(self, name: str) -> Iterator[Subtopology]:
        for reader in self._readers.get(name, ()):
            self.unknown_inputs[reader.subtopology_id] -= 1
            if not self.unknown_inputs[reader.subtopology_id]:
                yield reader


def _copartitioned(subtopology: Subtopology) -> Iterator[tuple[list[str], set[str]]]:
    """For each copartition group, yields all its topics, and the subset whose partition count the coordinator chooses.

    That subset has the repartition topics for which the application demands no count."""
    for group in subtopology.copartition_groups:
        internal = [subtopology.repartition_source_topics[index] for index in group.repartition_source_topics]
        names = [subtopology.source_topics[index] for index in group.source_topics]
        yield names + [topic.name for topic in internal], {topic.name for topic in internal if topic.partitions == 0}


def _equalize(names: Iterable[str], flexible: set[str], counts: dict[str, int]) -> None:
    """Give all topics of one copartition group, `names`, the same partition count in `counts`.

    Only the counts of the `flexible` topics may be changed. Raises `_Mismatch` if the other topics differ in their
    counts. If all topics are flexible, they get the largest of their counts."""
    fixed = {name: counts[name] for name in names if name not in flexible}
    if len(set(fixed.values())) > 1:
        different = name_some([f"{name}={count}" for name, count in sorted(fixed.items())])
        raise _Mismatch(f"these topics are joined and need equally many partitions: {different}")
    wanted = max(fixed.values() or [counts[name] for name in flexible], default=0)
    counts |= dict.fromkeys(flexible, wanted)


def _check_existing(
    topology: StreamsGroupTopologyValue, counts: Mapping[str, int], existing: Mapping[str, int]
) -> None:
    for topic in internal_topics(topology):
        count = existing.get(topic.name, counts[topic.name])
        if count != counts[topic.name]:
            raise _Mismatch(f"the internal topic {topic.name} has {count} partitions, but needs {counts[topic.name]}")
