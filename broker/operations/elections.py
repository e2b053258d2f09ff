"""Elections of leaders: of the preferred replicas, or of replicas that may lack records."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, epoch_end, replica_ends
from millstream.broker.client.reassignments import elect_leaders
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.operations.rewinding import Rewound, rewind_positions
from millstream.broker.text.topic_names import is_internal, name_partitions
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# The end offset of each running replica, by partition and node id.
ReplicaEnds = dict[TopicPartition, dict[int, int]]


class Elected(NamedTuple):
    """The partitions with a new leader, and the positions of groups that went back to its end."""

    partitions: Sequence[TopicPartition] = ()
    rewound: Sequence[Rewound] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Election(Plan):
    """`partitions` is None for all. Only an unclean election has `ends`, and then `rewinds_groups` matters."""

    partitions: list[TopicPartition] | None
    ends: ReplicaEnds = field(default_factory=dict)
    rewinds_groups: bool = True

    @property
    def consent(self) -> Consent:
        return Consent.ACCEPTANCE if self.ends else Consent.NONE

    @property
    def phrase(self) -> str:
        return "lose records"

    def apply(self, client: Client, report: Report = SILENT) -> Result[Elected]:
        if self.partitions == []:
            return Result(Elected())
        elected, failures = elect_leaders(client, self.partitions, unclean=bool(self.ends))
        lossy = [one for one in elected if one in self.ends and not is_internal(one[0])]
        try:
            rewound = _rewind_groups(client, {one: self.ends[one] for one in lossy}) if self.rewinds_groups else []
        except ClientError as error:
            return Result(Elected(elected), [error, *failures])
        return Result(Elected(elected, rewound), failures)


def plan_election(client: Client, partitions: list[TopicPartition] | None, *, unclean: bool) -> Election:
    """An unclean election is only for those of the partitions that have no leader."""
    if not unclean:
        return Election(title="Elect the preferred leaders", partitions=partitions)
    ends = _ends_of_replicas(client, _without_leader(client, partitions))
    losses = [_loss(f"{topic}-{index}", of_nodes) for (topic, index), of_nodes in ends.items()]
    note = (
        f"These partitions have no leader: {name_partitions([f'{topic}-{index}' for topic, index in ends])}. The "
        "elected replicas may lack acknowledged records, which are then lost permanently. If you can start a missing "
        "node again, do that instead."
    )
    title, notes = "Elect replicas that are not in sync", [note] if ends else []
    return Election(title=title, losses=losses, notes=notes, partitions=list(ends), ends=ends)


def _without_leader(client: Client, wanted: list[TopicPartition] | None) -> list[TopicPartition]:
    leaderless = [key for key, each in partitions_in(client.topics(None)).items() if each.leader_id < 0]
    return sorted(key for key in leaderless if wanted is None or key in wanted)


def _ends_of_replicas(client: Client, partitions: list[TopicPartition]) -> ReplicaEnds:
    ends: ReplicaEnds = {one: {} for one in partitions}
    for node_id in sorted(client.brokers()) if partitions else ():
        with suppress(ClientError):
            for one, end in replica_ends(client, node_id, partitions).items():
                ends[one][node_id] = end
    return ends


def _loss(name: str, ends: dict[int, int]) -> str:
    """Says where the running replicas end. Only the missing ones know how many records came after that."""
    if found := [f"from offset {end} on if node {node_id} leads" for node_id, end in ends.items()]:
        return f"{name} loses any records {', or '.join(found)}."
    return f"{name} may lose all records that are not in an object store: no running replica reports any."


def _rewind_groups(client: Client, ends: ReplicaEnds) -> Sequence[Rewound]:
    """New records get the offsets of the lost ones, and a group that has read those would skip the new ones."""

    def ends_of_leaders() -> dict[TopicPartition, int]:
        found = partitions_in(client.topics(sorted({topic for topic, _ in ends})))
        if any(found[one].leader_id < 0 for one in ends):
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE)
        known = {one: ends[one][found[one].leader_id] for one in ends if found[one].leader_id in ends[one]}
        for one in ends.keys() - known.keys():
            # Waiting producers write at once, so ask where the log ended before the election.
            if (end := epoch_end(client, one, found[one].leader_epoch - 1)[1]) >= 0:
                known[one] = end
        return known | end_offsets(client, ends.keys() - known.keys())

    try:
        return rewind_positions(client, client.retry(ends_of_leaders)) if ends else []
    except (ClientError, KafkaError) as error:
        raise ClientError(
            f"the leaders were elected, but groups may skip new records: {error}. Before producers continue, run "
            "`millstream groups reset-offsets --all-groups --all-topics --beyond-end --execute`"
        ) from None
