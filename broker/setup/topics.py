"""The plan for topics, and for the settings of topics and groups."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, describe_many_configs
from millstream.broker.client.errors import Unreachable, check, ignoring
from millstream.broker.config.group_configs import ACCEPTED_GROUP_DEFINITIONS, DEAD_LETTER_QUEUE
from millstream.broker.config.topic_configs import REMOVED_TOPIC_SETTINGS, TOPIC_DEFINITIONS
from millstream.broker.operations.settings import SettingsChange, plan_settings
from millstream.broker.operations.topics import BROKER_DEFAULT, Growth, NewTopic, NewTopics, plan_growth
from millstream.broker.setup.description import Group, Setup, SetupError, Topic, suggestion, texts_of
from millstream.broker.setup.plan import Change, HeldBack, SetupPlan, obtain_consent, refused_at
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import SCHEMAS
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ConfigSource, ConfigType, ResourceType
from millstream.protocol.messages.configs import DescribeConfigsResourceResult
from millstream.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseTopic,
)

# The pause between two checks whether a broker knows a new topic. It is short, because that takes only milliseconds.
VISIBLE_INTERVAL_S = 0.01

_NUMBERS: Mapping[int, Callable[[str], float]] = {
    ConfigType.SHORT: int,
    ConfigType.INT: int,
    ConfigType.LONG: int,
    ConfigType.DOUBLE: float,
}

Described = Mapping[str, DescribeConfigsResourceResult]


@dataclass(frozen=True, slots=True)
class TopicState:
    """A topic as it will be after the plan. `present_partitions` is 0 if it does not exist yet."""

    present_partitions: int
    partitions: int
    settings: Mapping[str, str | None]


def accepting_loss(setup: Setup) -> Setup:
    """The same set-up, whose settings may delete records."""
    return replace(setup, topics={name: replace(topic, accepts_loss=True) for name, topic in setup.topics.items()})


def plan_topics(plan: SetupPlan, client: Client, topics: Mapping[str, Topic]) -> dict[str, TopicState]:
    check_collisions(topics)
    existing = _existing(client, list(topics)) if topics else {}
    wanted = [name for name in existing if topics[name].settings or topics[name].records]
    described = describe_many_configs(client, ResourceType.TOPIC, wanted)
    new = NewTopics(client, [_new_topic(topic) for name, topic in topics.items() if name not in existing])
    return {
        name: _plan_existing(plan, client, topic, existing[name], described.get(name, {}))
        if name in existing
        else _plan_new(plan, new, topic)
        for name, topic in topics.items()
    }


def check_collisions(topics: Mapping[str, Topic]) -> None:
    """Raises SetupError if two names differ only in `.` and `_`.

    This is checked here because a broker would only notice it after the first topic was created."""
    seen: dict[str, Topic] = {}
    for name, topic in topics.items():
        if (other := seen.setdefault(name.replace(".", "_"), topic)) is not topic:
            raise SetupError(topic.place, f"the topics {other.name} and {name} collide: `.` and `_` count as equal")


def _existing(client: Client, names: Sequence[str]) -> dict[str, MetadataResponseTopic]:
    existing = {}
    for found in client.retry(lambda: client.metadata(names)).topics:
        if found.error_code not in (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.INVALID_TOPIC_EXCEPTION):
            check(found.error_code, None, about=f"topic {found.name}")
            existing[found.name or ""] = found
    return existing


def _new_topic(topic: Topic) -> NewTopic:
    partitions, replicas = (each.number if each else BROKER_DEFAULT for each in (topic.partitions, topic.replicas))
    return NewTopic(topic.name, partitions, replicas, _settings_of_new(topic))


def _settings_of_new(topic: Topic) -> dict[str, str]:
    # With the broker's default policy, retention would delete the registered schemas.
    return ({"cleanup.policy": "compact"} if topic.name == SCHEMAS else {}) | texts_of(topic.settings)


def _plan_new(plan: SetupPlan, new: NewTopics, topic: Topic) -> TopicState:
    settings = _settings_of_new(topic)
    plan.partition_counts[topic.name] = topic.partitions.number if topic.partitions else 1
    state = TopicState(0, plan.partition_counts[topic.name], settings)
    with _refused(topic, TOPIC_DEFINITIONS), ignoring(ErrorCode.TOPIC_ALREADY_EXISTS):
        result = new.create(topic.name, validate_only=True)
        defaults = {each.name: each.value for each in result.configs or ()}
        state = TopicState(0, max(state.partitions, result.num_partitions), {**defaults, **settings})

    def make() -> bool:
        with _refused(topic, TOPIC_DEFINITIONS), ignoring(ErrorCode.TOPIC_ALREADY_EXISTS):
            new.create(topic.name, validate_only=False)
            return True
        return False

    counts = [(topic.partitions, "partition"), (topic.replicas, "replica")]
    details = [count_text(count.number, noun) for count, noun in counts if count]
    details += [f"{name}={value}" for name, value in settings.items()]
    plan.add(Change("create", "topic", topic.name, ", ".join(details)), make)
    return state


def _plan_existing(
    plan: SetupPlan, client: Client, topic: Topic, found: MetadataResponseTopic, described: Described
) -> TopicState:
    changed = _plan_settings(plan, client, topic, described)
    present = len(found.partitions)
    wanted = topic.partitions.number if topic.partitions else present
    if topic.partitions and wanted < present:
        plan.conflicts.append(
            f"{topic.partitions.place}: topic {topic.name} has {present} partitions, not {wanted}, and partitions "
            "cannot be removed"
        )
    if wanted > present:
        # Compaction that is held back as a loss counts, too, because a later run can accept that loss.
        policy = texts_of(topic.settings).get("cleanup.policy", "")
        next_policy = policy if "compact" in policy else changed.get("cleanup.policy")
        growth = None
        with _unless_grown(client, topic, wanted):
            growth = plan_growth(client, topic.name, wanted, policy=next_policy)
        if growth is None or obtain_consent(plan, growth, f"topic {topic.name}"):
            detail = f"{wanted} partitions (was {present})"
            plan.add(Change("alter", "topic", topic.name, detail), partial(_add_partitions, client, topic, growth))
        else:
            plan.conflicts.append(
                f"{(topic.partitions or topic).place}: topic {topic.name} has {present} partitions, not {wanted}. More "
                "would move its keys, and compaction would keep their old values for ever. If you accept that, run "
                f"`millstream topics alter {topic.name} --partitions {wanted}`"
            )
            plan.held_back.append(HeldBack(topic.name, None, str(wanted)))
            wanted = present
    plan.partition_counts[topic.name] = max(present, wanted)
    replicas = {len(partition.replica_nodes) for partition in found.partitions}
    if topic.replicas and replicas != {topic.replicas.number}:
        plan.conflicts.append(
            f"{topic.replicas.place}: topic {topic.name} has a replication factor of "
            f"{' or '.join(map(str, sorted(replicas)))}, not {topic.replicas.number}. "
            "`millstream partitions move` changes replicas"
        )
    settings = {name: each.value for name, each in described.items()} | changed
    return TopicState(present, max(present, wanted), settings)


def _add_partitions(client: Client, topic: Topic, growth: Growth | None) -> bool:
    if growth is not None:
        with _unless_grown(client, topic, growth.count):
            growth.apply(client)
            return True
    return False


@contextmanager
def _unless_grown(client: Client, topic: Topic, count: int) -> Iterator[None]:
    """Suppress the refusal of a request if another run has added the partitions."""
    with _refused(topic, TOPIC_DEFINITIONS):
        try:
            yield
        except KafkaError as error:
            if error.code is not ErrorCode.INVALID_PARTITIONS:
                raise
            try:
                wait_for_topics(client, {topic.name: count})
            except KafkaError:
                raise error from None


def wait_for_topics(client: Client, topics: Mapping[str, int]) -> None:
    """Wait until each broker that can be reached knows so many partitions of these topics."""
    request = MetadataRequest(
        topics=[MetadataRequestTopic(name=name) for name in topics], allow_auto_topic_creation=False
    )

    def check_broker(node_id: int) -> None:
        try:
            response = client.broker(node_id).send(request, MetadataResponse)
        except Unreachable:
            client.disconnect()
            return
        counts = {found.name: len(found.partitions) for found in response.topics}
        for name, count in topics.items():
            if counts.get(name, 0) < count:
                message = f"broker {node_id} does not know all partitions of topic {name} yet"
                raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message)

    for node_id in client.retry(client.brokers) if topics else ():
        client.retry(partial(check_broker, node_id), interval_s=VISIBLE_INTERVAL_S)


# --- settings ------------------------------------------------------------------------------------------------------


def plan_groups(plan: SetupPlan, client: Client, groups: Mapping[str, Group], topics: Collection[str]) -> None:
    """Plan the settings of groups. `topics` are those of the file."""
    names = [name for name, group in groups.items() if group.settings]
    described = describe_many_configs(client, ResourceType.GROUP, names)
    for name in names:
        _plan_settings(plan, client, groups[name], described.get(name, {}))
        queue = groups[name].settings.get(DEAD_LETTER_QUEUE)
        # Only add a note about a missing dead letter topic. Brokers accept any name, because it may be created later.
        if queue and queue.value and queue.value not in topics and not _existing(client, [queue.value]):
            plan.notes.append(f"{queue.place}: there is no topic {queue.value} yet{suggestion(queue.value, topics)}")


def _plan_settings(plan: SetupPlan, client: Client, owner: Topic | Group, described: Described) -> dict[str, str]:
    """Plan the settings of a topic or group. Returns those that change.

    A value that only equals the broker's default is set, too: the default can change."""
    known: Collection[str]
    if isinstance(owner, Topic):
        kind, source, known = ResourceType.TOPIC, ConfigSource.TOPIC, TOPIC_DEFINITIONS
    else:
        kind, source, known = ResourceType.GROUP, ConfigSource.GROUP, ACCEPTED_GROUP_DEFINITIONS
    own = {name: each for name, each in described.items() if each.config_source == source}
    different = {
        name: value
        for name, value in texts_of(owner.settings).items()
        if (name not in own or not _is_equal(own[name], value))
        and (name in described or name not in REMOVED_TOPIC_SETTINGS)
    }
    if not different:
        return {}
    refused = partial(_refused, owner, {*known, *described})
    with refused():
        change = plan_settings(client, kind, owner.name, Alterations(set=different), is_declared=True)
    about = f"{kind.name.lower()} {owner.name}"
    if not obtain_consent(plan, change, about, is_accepted=isinstance(owner, Topic) and owner.accepts_loss):
        held = ", ".join(f"{name}={different[name]}" for name in change.deleting)
        plan.conflicts.append(
            f"{owner.settings[change.deleting[0]].place}: {held} can delete records of topic {owner.name}. "
            f"{' '.join([*change.losses, *change.counts])} If you accept that, run `millstream apply --accept-loss`"
        )
        harmless = _harmless_part(client, change)
        applied = {} if harmless is None else harmless.alterations.set
        plan.held_back += [HeldBack(owner.name, name, text) for name, text in different.items() if name not in applied]
        if harmless is None:
            return {}
        change, different = harmless, dict(harmless.alterations.set)
        obtain_consent(plan, change, about)

    def alter() -> None:
        with refused():
            change.apply(client)

    details = [
        f"{name}={value}" + (f" (was {own[name].value})" if name in own else "") for name, value in different.items()
    ]
    plan.add(Change("alter", kind.name.lower(), owner.name, ", ".join(details)), alter)
    return different


def _harmless_part(client: Client, change: SettingsChange) -> SettingsChange | None:
    """None if nothing is left, or if the rest is valid and harmless only together with the deleting settings."""
    rest = {name: text for name, text in change.alterations.set.items() if name not in change.deleting}
    with ignoring(ErrorCode.INVALID_CONFIG):
        if rest and not (found := plan_settings(client, change.kind, change.resource, Alterations(set=rest))).deleting:
            return found
    return None


def _is_equal(present: DescribeConfigsResourceResult, text: str) -> bool:
    """Whether a broker's setting has the value `text`, ignoring spelling: `TRUE`, `010` and `a, b` are normalised."""
    value, text = (present.value or "").strip(), text.strip()
    if present.config_type in _NUMBERS:
        try:
            return _NUMBERS[present.config_type](value) == _NUMBERS[present.config_type](text) and "_" not in text
        except ValueError:
            return False
    if present.config_type == ConfigType.BOOLEAN:
        return value.lower() == text.lower()
    if present.config_type == ConfigType.LIST:
        return _items(value) == _items(text)
    return value == text


def _items(text: str) -> list[str]:
    return list(dict.fromkeys(item.strip() for item in text.split(",") if item.strip()))


@contextmanager
def _refused(owner: Topic | Group, known: Collection[str]) -> Iterator[None]:
    """Turn a broker's refusal into a SetupError at the line of the setting or count that caused it.

    For an unknown setting, it suggests a similar name in `known`, because Apache Kafka does not."""
    try:
        yield
    except KafkaError as error:
        message, place = error.message or error.code.name, owner.place
        reason = message.removeprefix(f"{type(owner).__name__.lower()} {owner.name}")
        positions = {
            name: found.start()
            for name in owner.settings
            if (found := re.search(rf"(?<![\w.]){re.escape(name)}(?!\.?\w)", reason))
        }
        if error.code is ErrorCode.INVALID_CONFIG and positions:
            name = min(positions, key=positions.__getitem__)
            place = owner.settings[name].place
            if name not in known and "did you mean" not in message:
                message += suggestion(name, known)
        elif isinstance(owner, Topic):
            counts = {
                ErrorCode.INVALID_PARTITIONS: owner.partitions,
                ErrorCode.INVALID_REPLICATION_FACTOR: owner.replicas,
            }
            place = (counts.get(error.code) or owner).place
        with refused_at(place):
            raise KafkaError(error.code, message) from None
