"""The throttle of moves, which ends with them and leaves an operator's own throttle as it was.

Millstream's controller sets and ends it. In other clusters, only the program that has set a throttle knows that it is
a move's. Another one removes it only if the user names the moved partitions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs, describe_topics_configs
from millstream.broker.client.reassignments import controller_ends_throttles, reassign, running_moves
from millstream.broker.config.move_throttles import (
    THROTTLED_RATES,
    THROTTLED_REPLICAS,
    Claim,
    Setting,
    claimed,
    released,
    throttle_settings,
    without_partitions,
)
from millstream.broker.operations.placement import Move
from millstream.broker.text.topic_names import name_some
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.config_numbers import ConfigSource, ResourceType


class MoveThrottle:
    """Starts moves with a throttle. `claims` has the settings that wait for `end`, because no controller ends them.

    With `as_kafkas_tool`, the controller never does, and `end` removes every throttle of the cluster."""

    def __init__(self, *, as_kafkas_tool: bool = False) -> None:
        self.as_kafkas_tool = as_kafkas_tool
        self.claims: dict[Setting, Claim] = {}

    def start(
        self, client: Client, moves: Sequence[Move], bytes_per_second: int | None, *, keep_number: bool = False
    ) -> None:
        """Start the moves without waiting. `keep_number` refuses those that change a replication factor."""
        replicas = {(move.topic, move.partition): move.after for move in moves}
        if not bytes_per_second or self._is_for_controller(client):
            reassign(client, replicas, throttle=bytes_per_second or None, keep_number=keep_number)
            return
        try:
            self._claim(client, moves, bytes_per_second)
            reassign(client, replicas, keep_number=keep_number)
        except KafkaError:
            if not running_moves(client):
                self.end(client)
            raise

    def end(self, client: Client) -> None:
        """Undo the settings of this object. Call it when no partition moves."""
        if self.as_kafkas_tool:
            remove_throttles(client, throttles(client))
        elif self.claims:
            topics = {topic.name or "" for topic in client.topics(None)}
            # A node that is down cannot show its rate, which limits nothing without the lists of replicas.
            names = {ResourceType.TOPIC.value: topics, ResourceType.BROKER.value: set(map(str, client.brokers()))}
            claims = {one: claim for one, claim in self.claims.items() if one[1] in names[one[0]]}
            present = throttles(client, {name for kind, name, _ in claims if kind == ResourceType.TOPIC})
            # Also delete a setting that seems absent, because a broker may not show it yet.
            _alter(client, {one: released(one, present.get(one), claim) for one, claim in claims.items()})
        self.claims = {}

    def _is_for_controller(self, client: Client) -> bool:
        return not self.as_kafkas_tool and controller_ends_throttles(client)

    def _claim(self, client: Client, moves: Sequence[Move], bytes_per_second: int) -> None:
        copying = [(move.topic, move.partition, move.before, move.added) for move in moves]
        present = throttles(client, {move.topic for move in moves})
        claims = {
            setting: claimed(setting, wanted, present.get(setting), self.claims.get(setting))
            for setting, wanted in throttle_settings(copying, client.brokers(), bytes_per_second).items()
        }
        self.claims |= claims
        _alter(client, {setting: claim.value for setting, claim in claims.items()})


def change_throttle(client: Client, bytes_per_second: int | None) -> None:
    """Give the running moves of a Millstream cluster another speed. None ends their throttle."""
    reassign(client, {}, throttle=bytes_per_second or 0)


def end_throttle_of(client: Client, moved: Collection[TopicPartition]) -> bool:
    """Where no controller does so, end the throttle of these partitions. The rates go with the last throttled one.

    Returns whether they had a throttle to end."""
    if controller_ends_throttles(client):
        return False
    present = throttles(client)
    lists = {
        one: without_partitions(value, {index for topic, index in moved if topic == one[1]})
        for one, value in present.items()
        if one[0] == ResourceType.TOPIC
    }
    if changed := {one: value for one, value in lists.items() if value != present[one]}:
        _alter(client, changed if any(lists.values()) else dict.fromkeys(present))
    return bool(changed)


def throttles(client: Client, topics: Iterable[str] | None = None) -> dict[Setting, str]:
    """The throttle settings of the available nodes, and of these topics or of all."""
    names = [topic.name or "" for topic in client.topics(None)] if topics is None else sorted(topics)
    found: dict[Setting, str] = {}
    for topic, configs in describe_topics_configs(client, names, keys=list(THROTTLED_REPLICAS)).items():
        found |= {(ResourceType.TOPIC, topic, key): each.value for key, each in configs.items() if each.value}
    for node in map(str, client.brokers()):
        for each in describe_configs(client, ResourceType.BROKER, node, keys=list(THROTTLED_RATES)):
            if each.config_source == ConfigSource.DYNAMIC_BROKER and each.value:
                found[ResourceType.BROKER, node, each.name] = each.value
    return found


def owners_of(settings: Iterable[Setting]) -> str:
    """The topics and nodes that have these settings, for a sentence."""
    return name_some(
        sorted({f"{'topic' if kind == ResourceType.TOPIC else 'node'} {name}" for kind, name, _ in settings})
    )


def remove_throttles(client: Client, settings: Iterable[Setting]) -> None:
    """Remove these settings, even an operator's own. Only for a user who has asked for that."""
    _alter(client, dict.fromkeys(settings))


def _alter(client: Client, values: Mapping[Setting, str | None]) -> None:
    resources: dict[tuple[int, str], dict[str, str | None]] = {}
    for (kind, name, key), value in values.items():
        resources.setdefault((kind, name), {})[key] = value
    for (kind, name), own in resources.items():
        kept = {key: value for key, value in own.items() if value is not None}
        alterations = Alterations(set=kept, delete=[key for key in own if key not in kept])
        alter_configs(client, ResourceType(kind), name, alterations, validate_only=False)
