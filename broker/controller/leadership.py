"""Leader election: the leader is the first assigned replica that is in sync and active.

A broker that stops is removed from each in-sync set that has a live leader. If it leads, another replica takes over.

If no member of the set is alive, nobody commits records. So all members still have every record, and stay in the set.
The first one that comes back leads. Kafka keeps only the last member, and with KIP-966 also those that left after the
set was smaller than `min.insync.replicas`.

A new controller does not know at first which brokers are alive. Until a leader has sent it a heartbeat, the leader may
have failed together with its followers, so these stay in the set. `decide_broker_alive` removes them when the leader
turns out to be alive.

A broker that has lost committed records is not elected while the set has another member. If it comes back with another
disk, it is never elected: the partition waits for the directory that is known to have all records (`last_directory`,
after KIP-858). Two other replicas can end that wait (lost_replicas.py):
- An eligible replica (KIP-966) leads as soon as it is active, because its broker has then reported what it lost.
- With `unclean.leader.election.enable`, the active replica with the most records leads.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.config import BrokerConfig, effective_min_isr, topic_min_isr, topic_value
from millstream.broker.metadata import (
    NO_LEADER,
    BrokerRegistration,
    MetadataImage,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionImage,
    has_files,
)
from millstream.broker.platform.stored_marks import MAY_BE_OLD

# Whether a topic allows leaders that are not in sync (unclean.leader.election.enable).
MayBeUnclean = Callable[[str], bool]
# Whether a broker is known to have lost committed records of a partition. Arguments: topic id, partition.
IsIncomplete = Callable[[bytes, int], bool]
# Whether the leader with this id has handed over, see `handovers.py`.
MayReplace = Callable[[int], bool]
# A partition that has a given broker in its in-sync set: topic id, the partition's metadata, and topic name.
InSyncPartition = tuple[bytes, PartitionImage, str]


@dataclass(frozen=True, slots=True)
class Successors:
    """Which brokers may take over from a leader. `BrokerHealth.successors` decides that."""

    excluded: Collection[int] = frozenset()
    # A broker is elected only if none with a lower rank can lead. The default is 0.
    ranks: Mapping[int, int] = field(default_factory=dict)

    def choose(self, replicas: Sequence[int], able: Collection[int]) -> int:
        """The first of the best replicas among those that are `able` to lead, or NO_LEADER."""
        allowed = [node_id for node_id in replicas if node_id in able and node_id not in self.excluded]
        return min(allowed, key=lambda node_id: self.ranks.get(node_id, 0), default=NO_LEADER)


ANY_BROKER = Successors()


def any_leader(node_id: int) -> bool:
    return True


def lacks_handover(partition: PartitionImage, change: PartitionChangeRecord, may_replace: MayReplace) -> bool:
    """Whether `change` replaces a leader that may have acknowledged records which its followers lack."""
    is_replaced = partition.leader != NO_LEADER and change.leader not in (None, partition.leader)
    return is_replaced and not may_replace(partition.leader)


def not_handed_over(node_id: int) -> str:
    return f"the followers of broker {node_id} may still lack records that it has acknowledged: try again"


def unclean_elections_allowed(config: BrokerConfig, image: MetadataImage) -> MayBeUnclean:
    """Returns a function that reads the setting of a topic, or else of the broker."""
    return lambda topic: topic_value(config, image.topic_configs(topic), "unclean.leader.election.enable") is True


def unclean_elections(image: MetadataImage, records: Sequence[MetadataRecord]) -> list[str]:
    """Partitions whose new leader in `records` may lack acknowledged records. Example: "orders-0 (broker 2)"."""
    return [
        f"{image.topics_by_id[record.topic_id].name}-{record.partition} (broker {record.leader})"
        for record in records
        if isinstance(record, PartitionChangeRecord) and record.is_unclean
    ]


def active_replicas(replicas: Sequence[int], brokers: Mapping[int, BrokerRegistration]) -> list[int]:
    """The replicas whose brokers are registered and active. They form the in-sync set of a new partition."""
    return [node_id for node_id in replicas if node_id in brokers and brokers[node_id].is_active]


def choose_leader(replicas: Sequence[int], isr: Sequence[int]) -> int:
    """The first replica that is in sync, which is the preferred leader if possible. NO_LEADER if there is none."""
    return next((node_id for node_id in replicas if node_id in isr), NO_LEADER)


def may_lead(image: MetadataImage, partition: PartitionImage, node_id: int, isr: Sequence[int] | None = None) -> bool:
    """Whether this broker is active and has all acknowledged records. `isr` replaces the current in-sync set."""
    return is_active(image, node_id) and holds_everything(image, partition, node_id, isr)


def holds_everything(
    image: MetadataImage, partition: PartitionImage, node_id: int, isr: Sequence[int] | None = None
) -> bool:
    """Whether this broker has all acknowledged records. It may be inactive."""
    return node_id in (partition.isr if isr is None else isr) and has_files(image, partition, node_id)


def replaces_last_member(partition: PartitionImage, node_id: int) -> bool:
    """Whether `node_id` may lead in place of the last in-sync replica, which came back without its files.

    Only an eligible replica (KIP-966) may: it is out of sync, but has all committed records."""
    return partition.leader == NO_LEADER and bool(partition.last_directory) and node_id in partition.eligible_replicas


def elect_eligible(topic_id: bytes, partition: PartitionImage, active: Collection[int]) -> PartitionChangeRecord | None:
    """Returns the change that makes an active eligible replica the leader and the only in-sync replica.

    Returns None if no eligible replica (KIP-966) is active.

    The other eligible replicas stay eligible. The new leader alone is below min.insync.replicas, so it commits no
    records that they lack."""
    leader = choose_leader(partition.replicas, [each for each in partition.eligible_replicas if each in active])
    if leader == NO_LEADER:
        return None
    eligible = [each for each in partition.eligible_replicas if each != leader]
    return _change(topic_id, partition, isr=[leader], leader=leader, eligible_replicas=eligible)


def decide_broker_gone(
    image: MetadataImage,
    node_id: int,
    *,
    comes_back: bool = False,
    lost_directory: bytes = b"",
    is_incomplete: IsIncomplete = lambda topic_id, partition: False,
    successors: Successors = ANY_BROKER,
    partitions: Iterable[InSyncPartition] | None = None,
) -> list[PartitionChangeRecord]:
    """Returns the new leaders and in-sync sets of the partitions of a broker that has stopped or restarted.

    `partitions`: the partitions to change. By default, all that have the broker in their in-sync set.
    `comes_back`: the broker is registering again. It keeps leading partitions that no other broker can lead.
    `lost_directory`: the id of the broker's former data directory, if it no longer has that directory.
    `successors`: those that it excludes may have failed as well, although they are not fenced yet. The partitions that
    they lead do not change.

    Without a live leader nobody commits records, so all members have every record and stay in the in-sync set. The
    exception is a broker that lost records: it leaves the set if there are other members."""
    unfenced = {broker.node_id for broker in image.brokers.values() if not broker.fenced} - {node_id}
    present = unfenced.difference(successors.excluded)
    active = {each for each in present if image.brokers[each].is_active}
    records = []
    for topic_id, partition, _ in partitions_in_sync(image, node_id) if partitions is None else partitions:
        others = [replica for replica in partition.isr if replica != node_id]
        has_lost = bool(lost_directory) or is_incomplete(topic_id, partition.partition)
        eligible = [replica for replica in partition.eligible_replicas if replica != node_id] if has_lost else None
        if has_lost and not others:
            elected = elect_eligible(topic_id, partition, active)
            if elected is not None:
                records.append(elected)
                continue
        was_leader = partition.leader == node_id
        if was_leader:
            leader = successors.choose(partition.replicas, active.intersection(others))
        else:
            leader = partition.leader if partition.leader in present else NO_LEADER
        if leader != NO_LEADER:
            isr = [replica for replica in others if replica in unfenced]
            new_leader = leader if was_leader else None
            records.append(_change(topic_id, partition, isr=isr, leader=new_leader, eligible_replicas=eligible))
        elif others and has_lost:
            new_leader = NO_LEADER if was_leader else None
            records.append(_change(topic_id, partition, isr=others, leader=new_leader, eligible_replicas=eligible))
        elif not others and not partition.last_directory and (lost_directory or (has_lost and eligible)):
            leader_now, directory = NO_LEADER if was_leader else None, lost_directory or MAY_BE_OLD
            records.append(_change(topic_id, partition, leader=leader_now, last_directory=directory))
        elif was_leader and not comes_back:
            records.append(_change(topic_id, partition, leader=NO_LEADER))
    return records


def decide_not_eligible(image: MetadataImage, node_id: int, is_incomplete: IsIncomplete) -> list[PartitionChangeRecord]:
    """Remove a broker that comes back from the eligible replicas of partitions whose records it has lost."""
    return [
        _change(
            topic_id, partition, eligible_replicas=[each for each in partition.eligible_replicas if each != node_id]
        )
        for topic_id, topic in image.topics_by_id.items()
        for partition in topic.partitions
        if node_id in partition.eligible_replicas and is_incomplete(topic_id, partition.partition)
    ]


def decide_broker_back(
    image: MetadataImage, node_id: int, *, may_be_unclean: MayBeUnclean
) -> list[PartitionChangeRecord]:
    """Returns the elections that follow when a broker is unfenced.

    The broker takes over partitions without a live leader if it has all their committed records. Partitions that it led
    before get a new leader epoch. Inactive replicas leave the in-sync set, because the new leader commits records
    without them.

    An unclean election is held here only if the broker is the partition's only replica. With several replicas, that
    election waits until their brokers have reported where their logs end."""
    records, own = [], image.brokers[node_id]
    for topic_id, topic in image.topics_by_id.items():
        for partition in topic.partitions:
            leader = image.brokers.get(partition.leader)
            if leader not in (None, own) and not leader.fenced:
                continue
            if holds_everything(image, partition, node_id):
                isr = [replica for replica in partition.isr if replica == node_id or is_active(image, replica)]
                is_smaller = len(isr) < len(partition.isr)
                records.append(_change(topic_id, partition, isr=isr if is_smaller else None, leader=node_id))
            elif replaces_last_member(partition, node_id) and (
                elected := elect_eligible(topic_id, partition, [node_id])
            ):
                records.append(elected)
            elif partition.replicas == (node_id,) and may_be_unclean(topic.name):
                records.append(_change(topic_id, partition, isr=[node_id], leader=node_id, is_unclean=True))
    return records


def decide_broker_alive(
    image: MetadataImage, node_id: int, *, restarted: Collection[int]
) -> list[PartitionChangeRecord]:
    """Returns the changes for the first heartbeat that a new controller gets from a broker.

    The broker has kept running through the change of controller. As a leader, it may have committed records without the
    in-sync replicas that failed meanwhile. So these replicas leave the in-sync set, even if they run again.

    `restarted`: brokers that registered again before this heartbeat. They may lack records.
    """
    records: list[PartitionChangeRecord] = []
    if not is_active(image, node_id):
        return records
    for topic_id, partition, _ in partitions_in_sync(image, node_id):
        isr = [each for each in partition.isr if is_active(image, each) and each not in restarted]
        if partition.leader == node_id and len(isr) < len(partition.isr):
            records.append(_change(topic_id, partition, isr=isr))
        elif partition.leader in (NO_LEADER, *restarted) and may_lead(image, partition, node_id):
            records.append(_change(topic_id, partition, isr=isr, leader=node_id))
    return records


def decide_shutdown(
    image: MetadataImage, node_id: int, successors: Successors = ANY_BROKER
) -> list[PartitionChangeRecord]:
    """Controlled shutdown: move leadership to other replicas, and remove the broker from in-sync sets."""
    return decide_broker_gone(image, node_id, comes_back=True, successors=successors)


def decide_other_leaders(image: MetadataImage, node_id: int, successors: Successors) -> list[PartitionChangeRecord]:
    """Move the leadership of a broker to other in-sync replicas. The broker stays in sync."""
    records = []
    for topic_id, partition, _ in partitions_in_sync(image, node_id):
        if partition.leader == node_id:
            able = [each for each in partition.isr if each != node_id and may_lead(image, partition, each)]
            if (successor := successors.choose(partition.replicas, able)) != NO_LEADER:
                records.append(_change(topic_id, partition, leader=successor))
    return records


def decide_unreachable_leader(
    image: MetadataImage, leader: int, unreachable: Mapping[int, Collection[int]], successors: Successors = ANY_BROKER
) -> list[PartitionChangeRecord]:
    """Replace a leader that the controller can reach, but none of its active followers.

    `unreachable`: by broker, the leaders that it cannot fetch from. A follower reports a leader that has sent nothing
    for the session timeout plus `replica.fetch.wait.max.ms`, which is 4.5 s by default. A report is ignored while the
    heartbeats of the follower or the leader are late, because that broker might just be busy.

    The successor must have reported fewer leaders than there are brokers that report the old leader. Otherwise it may
    be the broker that is cut off. So if two brokers lose only the link between them, both keep their partitions.

    The old leader leaves the in-sync set, so that writes do not wait for it. It rejoins when it has caught up."""
    reporters = {node_id for node_id, named in unreachable.items() if leader in named and is_active(image, node_id)}
    connected = [node_id for node_id in reporters if len(unreachable[node_id]) < len(reporters)]
    records = []
    for topic_id, partition, _ in partitions_in_sync(image, leader) if connected else ():
        followers = (each for each in partition.replicas if each != leader and is_active(image, each))
        if partition.leader == leader and reporters.issuperset(followers):
            able = [each for each in connected if may_lead(image, partition, each)]
            if (successor := successors.choose(partition.replicas, able)) != NO_LEADER:
                isr = [each for each in partition.isr if each != leader]
                records.append(_change(topic_id, partition, isr=isr, leader=successor))
    return records


def decide_cut_off_followers(
    image: MetadataImage, leader: int, followers: Collection[int], config: BrokerConfig
) -> list[PartitionChangeRecord]:
    """Remove followers that cannot reach a live leader from its in-sync sets.

    The controller does this when a follower still cannot reach the leader `REPORTS_APART_MS` after its first report.
    Below min.insync.replicas, producers would gain nothing, and the partition would lose a possible leader."""
    records = []
    for topic_id, topic in image.topics_by_id.items():
        minimum = topic_min_isr(config, image.topic_configs(topic.name))
        for partition in topic.partitions:
            if partition.leader == leader:
                isr = [each for each in partition.isr if each == leader or each not in followers]
                if len(isr) < len(partition.isr) and is_enough(image, isr, partition, minimum):
                    records.append(_change(topic_id, partition, isr=isr))
    return records


def is_needed(image: MetadataImage, node_id: int, config: BrokerConfig) -> bool:
    """Whether a partition with several replicas is below min.insync.replicas without this broker."""
    for topic in image.topics_by_id.values():
        minimum = topic_min_isr(config, image.topic_configs(topic.name))
        for partition in {(each.replicas, each.adding_replicas, each.isr): each for each in topic.partitions}.values():
            others = [each for each in partition.isr if each != node_id and is_active(image, each)]
            is_replicated = node_id in partition.replicas and len(partition.replicas) > 1
            if is_replicated and not is_enough(image, others, partition, minimum):
                return True
    return False


def is_enough(image: MetadataImage, isr: Sequence[int], partition: PartitionImage, minimum: int | None) -> bool:
    return len(image.machines_of(isr)) >= effective_min_isr(minimum, image.machine_count(partition))


def decide_preferred_leaders(image: MetadataImage, successors: Successors = ANY_BROKER) -> list[PartitionChangeRecord]:
    """Move leadership back to each preferred leader that is active and in sync."""
    records = []
    for topic_id, topic in image.topics_by_id.items():
        for partition in topic.partitions:
            preferred = partition.replicas[0]
            if preferred not in (partition.leader, *successors.excluded) and may_lead(image, partition, preferred):
                records.append(_change(topic_id, partition, leader=preferred))
    return records


def partitions_in_sync(image: MetadataImage, node_id: int) -> Iterator[InSyncPartition]:
    """All partitions that have this broker in their in-sync set."""
    for topic_id, topic in image.topics_by_id.items():
        for partition in topic.partitions:
            if node_id in partition.isr:
                yield topic_id, partition, topic.name


def still_in_sync(image: MetadataImage, node_id: int, partitions: Iterable[InSyncPartition]) -> list[InSyncPartition]:
    """Returns `partitions` as a later image has them, if they still exist and have the broker in sync."""
    found = []
    for topic_id, partition, name in partitions:
        topic = image.topics_by_id.get(topic_id)
        if topic is not None and node_id in topic.partitions[partition.partition].isr:
            found.append((topic_id, topic.partitions[partition.partition], name))
    return found


def is_active(image: MetadataImage, node_id: int) -> bool:
    broker = image.brokers.get(node_id)
    return broker is not None and broker.is_active


def _change(
    topic_id: bytes,
    partition: PartitionImage,
    *,
    isr: list[int] | None = None,
    leader: int | None = None,
    last_directory: bytes | None = None,
    eligible_replicas: list[int] | None = None,
    is_unclean: bool = False,
) -> PartitionChangeRecord:
    return PartitionChangeRecord(
        topic_id,
        partition.partition,
        isr=isr,
        leader=leader,
        last_directory=last_directory,
        eligible_replicas=eligible_replicas,
        is_unclean=is_unclean,
    )
