"""Creates topics, adds partitions to them, and deletes them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import check, error_of
from millstream.broker.client.offsets import offset_ranges
from millstream.broker.client.topics import add_partitions, creatable_topic, create_topics, delete_topics
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.text.printing import count_text
from millstream.broker.text.state_topics import POLICY, STATE_OF, StateChange, warn_of_change
from millstream.broker.text.topic_names import name_some
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.messages.topics import CreatableTopic, CreatableTopicResult

# As the number of partitions or replicas, this means the broker's default.
BROKER_DEFAULT = -1
# Apache Kafka refuses a request that needs more than 10,000 metadata records: one for each partition and setting.
RECORDS_PER_REQUEST = 1000
# What a topic with the broker's number of partitions counts for.
ASSUMED_PARTITIONS = 20
_MIRROR_STATE = re.compile(r"__mirror_late_records|mirror-(offsets|site)\..+\.internal")


@dataclass(frozen=True, slots=True)
class NewTopic:
    """`assignment` has the replicas of each partition, in place of the two numbers."""

    name: str
    partitions: int = BROKER_DEFAULT
    replicas: int = BROKER_DEFAULT
    settings: Mapping[str, str] = field(default_factory=dict)
    assignment: Sequence[list[int]] = ()

    def create(self, client: Client, *, validate_only: bool = False) -> None:
        """Raises KafkaError if the broker refuses it."""
        NewTopics(client, [self]).create(self.name, validate_only=validate_only)


class NewTopics:
    """Divides topics into requests. The first call for a topic sends its request, and later calls use the response."""

    def __init__(self, client: Client, topics: Iterable[NewTopic]) -> None:
        self._client = client
        self._request_of: dict[str, list[CreatableTopic]] = {}
        self._results: dict[tuple[str, bool], CreatableTopicResult] = {}
        request: list[CreatableTopic] = []
        records = 0
        for each in topics:
            needed = (ASSUMED_PARTITIONS if each.partitions < 0 else each.partitions) + len(each.settings)
            if records + needed > RECORDS_PER_REQUEST:
                request, records = [], 0
            request.append(creatable_topic(each.name, each.partitions, each.replicas, each.assignment, each.settings))
            records += needed
            self._request_of[each.name] = request

    def create(self, topic: str, *, validate_only: bool) -> CreatableTopicResult:
        """Raises KafkaError if the broker refuses this topic."""
        if (topic, validate_only) not in self._results:
            for each in create_topics(self._client, self._request_of[topic], validate_only=validate_only):
                self._results[each.name, validate_only] = each
        result = self._results[topic, validate_only]
        check(result.error_code, result.error_message, about=f"topic {topic}")
        return result


@dataclass(frozen=True, slots=True, kw_only=True)
class Growth(Plan):
    """`moves_keys`: the topic has records. `strands_values`: it is also compacted. Both hold if that is unknown.

    Nobody accepts stranded values without saying so, not even a script."""

    topic: str
    count: int
    moves_keys: bool = False
    strands_values: bool = False

    @property
    def consent(self) -> Consent:
        if self.strands_values:
            return Consent.ACCEPTANCE
        return Consent.QUESTION if self.moves_keys else Consent.NONE

    @property
    def phrase(self) -> str:
        return "move keys"

    @property
    def name(self) -> str:
        return self.topic if self.strands_values else ""

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        add_partitions(client, self.topic, self.count)
        warn_of_change(self.topic, StateChange.ADD_PARTITIONS, report.warn)
        return Result(None)


def plan_growth(client: Client, topic: str, count: int, *, policy: str | None = None) -> Growth:
    """Has the change validated. `count` is the new total. `policy` is the topic's next cleanup.policy."""
    add_partitions(client, topic, count, validate_only=True)
    partitions = _partitions(client, [topic])
    ranges = offset_ranges(client, partitions)
    has_records = len(ranges) < len(partitions) or any(ranges.values())
    if policy is None:
        found = describe_topics_configs(client, [topic], keys=[POLICY], refused={}).get(topic, {})
        policy = found[POLICY].value if POLICY in found else None
    may_be_compacted = policy is None or "compact" in policy
    losses = [
        "Most keys get another partition, so consumers can read their new messages before their earlier ones.",
        "A consumer with auto.offset.reset=latest skips what a new partition gets before the consumer finds it.",
        "Partitions cannot be removed.",
    ]
    if may_be_compacted:
        losses.insert(1, "In a compacted topic, the earlier value of such a key stays, even after a tombstone.")
    if has_records and may_be_compacted:
        losses.insert(0, f"Keys of {topic} would move to other partitions.")
    if topic in STATE_OF:
        losses.insert(0, f"The cluster can no longer use {STATE_OF[topic]}.")
    return Growth(
        title=f"Raise {topic} from {len(partitions):,} to {count:,} partitions",
        losses=losses,
        topic=topic,
        count=count,
        moves_keys=has_records,
        strands_values=has_records and may_be_compacted,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicDeletion(Plan):
    """`has_records` also holds if that is unknown. `has_state`: the cluster stores its own state in a topic."""

    topics: Sequence[str]
    has_records: bool = False
    has_state: bool = False

    @property
    def consent(self) -> Consent:
        if self.has_state:
            return Consent.ACCEPTANCE
        return Consent.QUESTION if self.has_records else Consent.NONE

    @property
    def phrase(self) -> str:
        return "delete state"

    @property
    def name(self) -> str:
        return ", ".join(self.topics)

    def apply(self, client: Client, report: Report = SILENT) -> Result[list[str]]:
        """Returns the deleted topics. The failures of the others are in the order of `topics`."""
        responses = {response.name: response for response in delete_topics(client, self.topics)}
        deleted, failures = [], []
        for topic in dict.fromkeys(self.topics):
            response = responses[topic]
            if response.error_code:
                failures.append(error_of(response.error_code, response.error_message, about=f"topic {topic}"))
            else:
                deleted.append(topic)
                warn_of_change(topic, StateChange.DELETE, report.warn)
        return Result(deleted, failures)


def plan_deletion(client: Client, topics: Sequence[str], refusal: type[Exception] = KafkaError) -> TopicDeletion:
    """A topic that does not exist loses nothing, and `apply` reports it. `refusal` is as for `losing_groups`."""
    # Imported late, because all commands for topics load this module.
    from millstream.broker.operations.readers import losing_groups, sum_text, unsent_records

    title, partitions = f"Delete the topic {name_some(topics) or '(none)'}", _partitions(client, topics)
    names = list(dict.fromkeys(topic for topic, _ in partitions))
    if not names:
        return TopicDeletion(title=title, topics=topics)
    logs = offset_ranges(client, partitions)
    sizes = [len(logs[partition]) if partition in logs else None for partition in partitions]
    states = [f"This loses {state_in(name)}, which the cluster stores in {name}." for name in names if state_in(name)]
    unsent, groups = unsent_records(client, logs), losing_groups(client, partitions, logs, refusal)
    place = f"{'their' if names[1:] else 'its'} {count_text(len(partitions), 'partition')}"
    return TopicDeletion(
        title=title,
        losses=[
            f"All messages and settings of {name_some(names)} are deleted. Nobody can restore them.",
            *states,
            *unsent.losses,
            *groups.losses,
        ],
        counts=[f"Offsets in {place}: {sum_text(sizes)}.", *unsent.counts, *groups.counts],
        notes=groups.notes,
        topics=topics,
        has_records=any(size != 0 for size in sizes),
        has_state=bool(states),
    )


def state_in(topic: str) -> str:
    """What coordinators, the schema registry or mirrors store in a topic. Empty for the topics of users."""
    return "the progress of mirrors" if _MIRROR_STATE.fullmatch(topic) else STATE_OF.get(topic, "")


def _partitions(client: Client, topics: Sequence[str]) -> list[TopicPartition]:
    return list(partitions_in(client.retry(lambda: client.metadata(topics)).topics)) if topics else []
