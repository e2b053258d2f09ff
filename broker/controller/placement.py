"""Replicas of new partitions: placement on brokers, validation of manual assignments, and first metadata records.

Brokers are ordered so that neighbours are in different racks and on different machines. The first replica, the
preferred leader, moves by one broker with each partition, so that all brokers lead equally many.

Each follower goes to a rack that has no replica of the partition yet. For position i of the replica list, the broker is
chosen that is at position i in the fewest partitions of the topic. A tie goes to the next broker in the order. When
every broker has led one more partition of the topic, the followers are shifted by one. So the partitions of one broker
have their followers on all others, and a failure spreads its load. Fenced brokers and those that are shutting down get
replicas only if there are too few others, and are never the preferred leader.

Several brokers may run on one machine (`broker.machine`). A machine gets a second replica of a partition only if every
machine has one, because its brokers fail together.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set
from operator import itemgetter

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.leadership import active_replicas, choose_leader
from millstream.broker.metadata import BrokerRegistration, MetadataImage, PartitionRecord, is_rebuilt
from millstream.protocol.errors import ErrorCode, KafkaError

REPLICAS_MAX_BY_DEFAULT = 3
# To save time, replica lists are computed only for the first partitions of a large topic, at least this many. The later
# partitions repeat these lists.
PERIOD_MIN = 240


def default_replication_factor(image: MetadataImage, expected: int = 0) -> int:
    """One replica on each machine, up to three. Used if neither the request nor the configuration sets the number.

    `expected` is from `BrokerWait`. A creation with that factor fails until enough brokers have registered."""
    return min(REPLICAS_MAX_BY_DEFAULT, max(1, expected, len(image.machines_of(image.brokers))))


def factor_of_new_topics(image: MetadataImage, config: BrokerConfig, expected: int) -> int:
    """The replication factor of a client's topic whose request has none."""
    return config.default_replication_factor or default_replication_factor(image, expected)


def possible_replication_factor(image: MetadataImage, configured: int) -> int:
    """The factor of an internal or mirrored topic. After `recover`, these are needed before other nodes join."""
    return min(configured, max(1, len(image.machines_of(image.brokers)))) if is_rebuilt(image) else configured


def place_replicas(
    brokers: Sequence[BrokerRegistration],
    *,
    first_partition: int,
    partition_count: int,
    replication_factor: int,
    shift: int,
) -> list[list[int]]:
    """The replicas of each new partition, the preferred leader first.

    `shift` selects the first leader, so that topics with few partitions do not all start on the same broker.
    Raises KafkaError INVALID_REPLICATION_FACTOR if there are too few brokers.
    """
    if replication_factor > len(brokers):
        raise KafkaError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"replication factor {replication_factor} is larger than the number of registered brokers, {len(brokers)}: "
            "start more brokers, or set a lower factor for the topic or as default.replication.factor",
        )
    active = _interleave([broker for broker in brokers if broker.is_active])
    if not active:
        raise KafkaError(ErrorCode.INVALID_REPLICATION_FACTOR, "no registered broker is active: all are fenced")
    inactive = _interleave([broker for broker in brokers if not broker.is_active])
    by_id = {broker.node_id: broker for broker in brokers}
    all_shifts = len(active) * max(len(active) - 1, 1)
    period = all_shifts * math.ceil(PERIOD_MIN / all_shifts)
    end = first_partition + partition_count
    # `loads[i][broker]` counts the partitions that have this broker at index i of their replica list.
    loads = [dict.fromkeys(by_id, 0) for _ in range(replication_factor)]
    different = []
    for partition in range(min(period, end)):
        order = _leader_and_candidates(active, partition, shift)
        different.append(_replicas(order, inactive, by_id, loads))
        for load, node_id in zip(loads, different[-1], strict=True):
            load[node_id] += 1
    return [different[partition % period] for partition in range(first_partition, end)]


def with_added_replicas(
    brokers: Mapping[int, BrokerRegistration], assignments: Sequence[Sequence[int]], replication_factor: int
) -> list[list[int]]:
    """The assignments, filled up to `replication_factor` as far as active brokers on further machines exist."""
    load = Counter(node_id for replicas in assignments for node_id in replicas)
    grown = [list(replicas) for replicas in assignments]
    for replicas in grown:
        while len(replicas) < replication_factor:
            used = [brokers[node_id] for node_id in replicas if node_id in brokers]
            machines, racks = {each.machine_key for each in used}, {each.rack for each in used}
            free = [each for each in brokers.values() if each.is_active and each.machine_key not in machines]
            if not free:
                break
            _, _, node_id = min((each.rack in racks, load[each.node_id], each.node_id) for each in free)
            replicas.append(node_id)
            load[node_id] += 1
    return grown


def _leader_and_candidates(active: list[int], partition: int, shift: int) -> list[int]:
    start = (shift + partition) % len(active)
    others = active[start + 1 :] + active[:start]
    # In one round, each broker leads one partition. The order of the followers rotates once per round. Divide `shift`
    # and `partition` separately, so that the first round is a full one. A shorter round would leave some brokers
    # without follower replicas.
    rotation = (shift // len(active) + partition // len(active)) % max(len(others), 1)
    return [active[start], *others[rotation:], *others[:rotation]]


def _replicas(
    order: list[int], inactive: list[int], brokers: Mapping[int, BrokerRegistration], loads: Sequence[Mapping[int, int]]
) -> list[int]:
    leader, candidates, inactive = order[0], order[1:], list(inactive)
    replicas = [leader]
    racks_used, machines_used = {brokers[leader].rack}, {brokers[leader].machine_key}
    while len(replicas) < len(loads):
        least_used = sorted(candidates, key=loads[len(replicas)].__getitem__)
        chosen = _first_on_new_machine(least_used, brokers, machines_used, racks_used)
        if chosen is None:
            # Every rack has a replica: allow all racks again.
            racks_used.clear()
            chosen = _first_on_new_machine(least_used, brokers, machines_used, racks_used)
        if chosen is None:
            chosen = _first_on_new_machine(inactive, brokers, machines_used, racks_used)
        if chosen is None:
            # Every machine has a replica: allow all machines again.
            machines_used.clear()
            continue
        (candidates if chosen in candidates else inactive).remove(chosen)
        racks_used.add(brokers[chosen].rack)
        machines_used.add(brokers[chosen].machine_key)
        replicas.append(chosen)
    return replicas


def _first_on_new_machine(
    node_ids: Iterable[int],
    brokers: Mapping[int, BrokerRegistration],
    machines_used: Set[str | int],
    racks_used: Set[str | None],
) -> int | None:
    """The first broker whose machine and rack have no replica yet."""
    for node_id in node_ids:
        broker = brokers[node_id]
        if broker.machine_key not in machines_used and broker.rack not in racks_used:
            return node_id
    return None


def _interleave(brokers: Sequence[BrokerRegistration]) -> list[int]:
    """Broker ids, alternating between racks and machines. Brokers without a rack count as one rack."""
    racks: dict[str | None, list[int]] = {}
    on_machine: Counter[str | int] = Counter()
    numbered = []
    for broker in sorted(brokers, key=lambda broker: broker.node_id):
        numbered.append((on_machine[broker.machine_key], broker.node_id, broker.rack))
        on_machine[broker.machine_key] += 1
    for _, node_id, rack in sorted(numbered, key=itemgetter(0, 1)):
        racks.setdefault(rack, []).append(node_id)
    ordered: list[int] = []
    for i in range(max(map(len, racks.values()), default=0)):
        ordered += [in_rack[i] for _, in_rack in sorted(racks.items(), key=_rack_order) if i < len(in_rack)]
    return ordered


def _rack_order(item: tuple[str | None, list[int]]) -> str:
    return item[0] or ""


def check_assignment(image: MetadataImage, partition: int, replicas: Sequence[int], replication_factor: int) -> None:
    """Raises KafkaError INVALID_REPLICA_ASSIGNMENT if `partition` cannot have these replicas."""
    problem: str | None = None
    unregistered = [node_id for node_id in replicas if node_id not in image.brokers]
    if not replicas:
        problem = "has no replicas"
    elif unregistered:
        problem = f"is assigned to broker {unregistered[0]}, which is not registered"
    elif len(set(replicas)) != len(replicas):
        problem = "is assigned to the same broker more than once"
    elif len(replicas) != replication_factor:
        problem = f"has {len(replicas)} replicas, but the other partitions of its topic have {replication_factor}"
    elif not active_replicas(replicas, image.brokers):
        problem = "is assigned to brokers that are all fenced or shutting down"
    if problem is not None:
        raise KafkaError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"partition {partition} {problem}")


def partition_records(
    image: MetadataImage, topic_id: bytes, first_partition: int, assignments: Sequence[list[int]], leader_epoch: int
) -> list[PartitionRecord]:
    records = []
    # Caches the in-sync set and the leader for each replica list, because thousands of partitions share a few lists.
    isr_and_leader: dict[tuple[int, ...], tuple[list[int], int]] = {}
    for partition, replicas in enumerate(assignments, first_partition):
        key = tuple(replicas)
        known = isr_and_leader.get(key)
        if known is None:
            # The log is empty, so every active replica is in sync.
            isr = active_replicas(replicas, image.brokers)
            known = isr_and_leader[key] = isr, choose_leader(replicas, isr)
        records.append(PartitionRecord(topic_id, partition, replicas, *known, leader_epoch))
    return records
