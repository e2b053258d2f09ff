"""Mutants: single bugs in the production code that the cluster simulation must detect."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from typing import Any

import pytest
from msgspec import structs

from millstream.broker.controller import brokers
from millstream.broker.controller.proposals import Proposals
from millstream.broker.coordination import TransactionalProducer
from millstream.broker.coordination.partition_runtime import PartitionRuntime
from millstream.broker.durability import Committer
from millstream.broker.fetching import replica_target
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.offset_store import OffsetStore
from millstream.broker.log import PartitionLog
from millstream.broker.log.cleaning.compaction_rules import CleanedTransactions
from millstream.broker.log.files.partition_directory import CatchUpSource
from millstream.broker.log.producers import producer_state
from millstream.broker.log.producers.producer_entry import NO_OFFSET, ProducedBatch, ProducerEntry
from millstream.broker.log.producers.producer_snapshot_format import EncodedProducers
from millstream.broker.log.producers.producer_state import ProducerStates
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.metadata_log import ready_loop
from millstream.broker.metadata_log.log_storage import LogStorage
from millstream.broker.network import Listener
from millstream.broker.network.client_quotas import ClientQuotas
from millstream.broker.partition import Partition, isr, leader, truncation
from millstream.broker.replication.followed import Followed
from millstream.broker.security import Acl, Authorizer
from millstream.broker.share_partitions.record_locks import Change
from millstream.broker.share_partitions.share_partition import SharePartition
from millstream.broker.transactions import V2, Transaction, TransactionVerifier, Unverified, markers, transaction
from millstream.broker.transactions.shard import PreparedTransaction, TransactionDecision, TransactionShard
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import EpochEndOffset
from millstream.protocol.messages.transactions import WritableTxnMarker
from millstream.protocol.records import BatchHeader
from millstream.wal import Buffer
from simulation.invariants import broker_epochs as epochs
from simulation.invariants import groups_and_metadata as groups
from simulation.invariants import share_groups, transactions, users
from simulation.scenarios.scenario import StartClients
from simulation.workloads.consumer_groups import GROUP_SETTINGS, start_group_members
from simulation.workloads.share_groups import SHARE_SETTINGS, start_share_members
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.users import SECURE_SETTINGS, start_users
from simulation.workloads.workload import start_clients

CRASHES = ("kill", "power_loss", "blackout", "crash_in_disk_operation")
CHANGES_OF_LEADERS = ("kill", "pause", "isolate", "cut", "stop", "reset")


@dataclass(frozen=True, slots=True)
class Mutant:
    """`kinds` are the faults with which the bug has an effect. It is found soon after `first_seed`.

    `rules` are the invariants that it violates. Without them, any violation counts."""

    mutate: Callable[[pytest.MonkeyPatch], None]
    kinds: tuple[str, ...]
    first_seed: int = 0
    start_clients: StartClients = start_clients
    settings: Mapping[str, str] | None = None
    rules: tuple[Callable[..., str | None], ...] = ()
    controllers: int = 0


def records_are_acknowledged_before_they_are_durable(patch: pytest.MonkeyPatch) -> None:
    def append(
        self: Committer, kind: int, parts: Sequence[Buffer], on_durable: Callable[[], None], *options: object
    ) -> None:
        self._waiting.append((self.journal.enqueue(kind, parts), lambda: None))
        self._loop.call_soon(on_durable)

    patch.setattr(Committer, "append", append)


def high_watermark_without_followers(patch: pytest.MonkeyPatch) -> None:
    _count_fastest_followers(patch, 0)


def high_watermark_of_the_fastest_follower(patch: pytest.MonkeyPatch) -> None:
    _count_fastest_followers(patch, 1)


def _count_fastest_followers(patch: pytest.MonkeyPatch, count: int) -> None:
    def advance(role: leader.LeaderRole) -> bool:
        ends = sorted((follower.end_offset for follower in role._counted), reverse=True)[:count]
        return not role.under_min_isr and role.committed.advance(min([role._durable_end.offset, *ends]))

    patch.setattr(leader.LeaderRole, "advance_high_watermark", advance)


def followers_of_a_new_leader_acknowledge_unsynced_records(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Partition, "is_stored", property(lambda partition: True))


def followers_acknowledge_unsynced_records(patch: pytest.MonkeyPatch) -> None:
    """The next fetch request acknowledges records that are written but not synced."""
    real = Followed._append

    def append(followed: Followed, records: bytes | memoryview) -> None:
        real(followed, records)
        followed._stored()

    patch.setattr(Partition, "is_stored", property(lambda partition: True))
    patch.setattr(Partition, "durable_end_offset", property(lambda partition: partition.log.log_end_offset))
    patch.setattr(Followed, "_append", append)


def diverging_logs_are_not_truncated(patch: pytest.MonkeyPatch) -> None:
    for name in ("diverging_epoch", "replica_divergence"):
        patch.setattr(replica_target, name, lambda partition, epoch, offset: EpochEndOffset())


def truncation_ignores_leader_epochs(patch: pytest.MonkeyPatch) -> None:
    def truncation_offset(log: PartitionLog, leader_epoch: int, leader_end_offset: int) -> int:
        return max(0, min(leader_end_offset, log.log_end_offset) - 3)

    patch.setattr(truncation, "truncation_offset", truncation_offset)


def every_replica_may_join_the_isr(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(isr, "may_join", lambda *_, is_eligible, **__: is_eligible)


def unclean_election_is_always_allowed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(brokers, "unclean_elections_allowed", lambda config, image: lambda topic: True)


def duplicate_batches_are_appended(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ProducerStates, "check", lambda self, header, check_first: None)


def coordinators_respond_before_the_commit(patch: pytest.MonkeyPatch) -> None:
    def reply(self: PartitionRuntime[Any, Any], to: object, response: object) -> None:
        self._deliver(to, response)

    patch.setattr(PartitionRuntime, "_reply", reply)


def metadata_is_acknowledged_before_it_is_durable(patch: pytest.MonkeyPatch) -> None:
    """Entries of the Raft log are written only together with the next ones."""

    def write_all(storage: LogStorage, staged: object) -> None:
        pass

    patch.setattr(ready_loop, "_write_all", write_all)


def deleted_logs_still_write_by_name(patch: pytest.MonkeyPatch) -> None:
    """Unwritten records go to the files of the new topic with the same name. `test_recreation` uses this."""

    def close(log: PartitionLog, reason: str) -> None:
        log.disk.forget_directory(log.directory)

    patch.setattr(PartitionLog, "close", close)


# --- transactions ---


def markers_are_sent_before_the_decision_is_committed(patch: pytest.MonkeyPatch) -> None:
    def prepare(
        shard: TransactionShard, transactional_id: str, prepared: Transaction, decision: TransactionDecision
    ) -> None:
        shard._change(transactional_id, prepared, decision)
        decided = PreparedTransaction(transactional_id, prepared, shard._coordinator_epoch)
        decision.then = lambda _: shard._send_markers(decided)

    patch.setattr(TransactionShard, "_prepare", prepare)


def fenced_producers_keep_their_epoch(patch: pytest.MonkeyPatch) -> None:
    real = transaction.fence

    def fence(ongoing: Transaction, now_ms: int, *, transaction_version: int) -> Transaction:
        fenced = real(ongoing, now_ms, transaction_version=transaction_version)
        return structs.replace(fenced, producer_epoch=ongoing.producer_epoch)

    patch.setattr(transaction, "fence", fence)


def new_producers_get_the_epoch_of_the_previous_one(patch: pytest.MonkeyPatch) -> None:
    real = transaction.bump_epoch

    def bump_epoch(previous: Transaction, timeout_ms: int, now_ms: int, *, keep_last: bool) -> Transaction:
        bumped = real(previous, timeout_ms, now_ms, keep_last=keep_last)
        return structs.replace(bumped, producer_epoch=previous.producer_epoch)

    patch.setattr(transaction, "bump_epoch", bump_epoch)


def new_coordinators_do_not_send_missing_markers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(TransactionShard, "loaded", lambda shard, decision: None)


def consumers_read_committed_up_to_the_high_watermark(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PartitionLog, "last_stable_offset", lambda log, high_watermark: high_watermark)


def aborted_transactions_are_not_indexed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LogSegments, "add_aborted_transaction", lambda segments, entry: None)


def producer_snapshots_have_no_open_transactions(patch: pytest.MonkeyPatch) -> None:
    _write_snapshots_with(patch, "transaction_first_offset", NO_OFFSET)


def producer_snapshots_have_no_coordinator_epoch(patch: pytest.MonkeyPatch) -> None:
    _write_snapshots_with(patch, "coordinator_epoch", -1)


def _write_snapshots_with(patch: pytest.MonkeyPatch, field: str, value: int) -> None:
    real = producer_state.encode_producers

    def encode_producers(entries: Iterable[tuple[int, ProducerEntry]]) -> EncodedProducers:
        copies = [(producer_id, copy(entry)) for producer_id, entry in entries]
        for _, entry in copies:
            setattr(entry, field, value)
        return real(copies)

    patch.setattr(producer_state, "encode_producers", encode_producers)


def aborted_offsets_are_committed(patch: pytest.MonkeyPatch) -> None:
    real = OffsetStore.end_transaction
    patch.setattr(
        OffsetStore, "end_transaction", lambda store, producer_id, committed: real(store, producer_id, committed=True)
    )


def partitions_are_assigned_before_they_are_given_up(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ConsumerGroup, "is_free", lambda group, partition, member: True)


def records_of_replaced_producers_are_appended(patch: pytest.MonkeyPatch) -> None:
    real = ProducerStates.check

    def check(states: ProducerStates, header: BatchHeader, check_first) -> ProducedBatch | None:
        try:
            return real(states, header, check_first)
        except KafkaError as error:
            if error.code is not ErrorCode.INVALID_PRODUCER_EPOCH:
                raise
            return None

    patch.setattr(ProducerStates, "check", check)


def one_partition_gets_no_markers(patch: pytest.MonkeyPatch) -> None:
    real = markers.MarkerSender._distribute

    def distribute(sender: markers.MarkerSender, job: markers._Job, partitions: Iterable[TopicPartition]) -> None:
        forgotten = max(job.prepared.transaction.partitions)
        job.missing.discard(forgotten)
        real(sender, job, [partition for partition in partitions if partition != forgotten])

    patch.setattr(markers.MarkerSender, "_distribute", distribute)


def some_partitions_get_the_opposite_marker(patch: pytest.MonkeyPatch) -> None:
    real = markers._marker

    def marker(prepared: PreparedTransaction, partitions: list[TopicPartition]) -> WritableTxnMarker:
        result = real(prepared, partitions)
        result.transaction_result ^= min(prepared.transaction.partitions) not in partitions
        return result

    patch.setattr(markers, "_marker", marker)


def aborted_transactions_are_committed(patch: pytest.MonkeyPatch) -> None:
    real = transaction._prepare

    def prepare(ongoing: Transaction, *, committed: bool, now_ms: int, client_version: int) -> Transaction:
        return real(ongoing, committed=True, now_ms=now_ms, client_version=client_version)

    patch.setattr(transaction, "_prepare", prepare)


def partitions_of_transactions_are_not_verified(patch: pytest.MonkeyPatch) -> None:
    """KIP-890: a late batch begins a transaction that nobody ends. `test_transaction_scenarios` uses this."""

    async def verify(
        verifier: TransactionVerifier,
        transactional_id: str,
        producer: TransactionalProducer,
        unverified: Iterable[Unverified],
        *,
        client_version: int,
    ) -> Mapping[TopicPartition, ErrorCode]:
        if client_version == V2:
            return await real(verifier, transactional_id, producer, tuple(unverified), client_version=client_version)
        for each in unverified:
            states = each.log.producer_states
            states.begin_verification(*producer, each.first_sequence, has_own_epoch=False).is_confirmed = True
        return {}

    real = TransactionVerifier.verify
    patch.setattr(TransactionVerifier, "verify", verify)


def new_coordinators_forget_producers(patch: pytest.MonkeyPatch) -> None:
    real = TransactionShard.loaded

    def loaded(shard: TransactionShard, decision: TransactionDecision) -> None:
        shard.transactions.clear()
        real(shard, decision)

    patch.setattr(TransactionShard, "loaded", loaded)


def completed_transactions_are_not_recorded(patch: pytest.MonkeyPatch) -> None:
    def complete(
        shard: TransactionShard, transactional_id: str, prepared: Transaction, decision: TransactionDecision
    ) -> None:
        shard.transactions[transactional_id] = transaction.complete(prepared, decision.now_ms)

    patch.setattr(TransactionShard, "_complete", complete)


def uncommitted_records_are_stable(patch: pytest.MonkeyPatch) -> None:
    def last_stable_offset(log: PartitionLog, high_watermark: int) -> int:
        unstable = log.producer_states.first_ongoing_offset
        return log.log_end_offset if unstable is None else unstable

    patch.setattr(PartitionLog, "last_stable_offset", last_stable_offset)


def new_replicas_copy_from_several_leaders(patch: pytest.MonkeyPatch) -> None:
    """They keep records that the second leader has compacted away. `test_new_replicas` uses this."""
    patch.setattr(CatchUpSource, "begin_catch_up", lambda source, leader_id: None)


def compaction_keeps_aborted_records(patch: pytest.MonkeyPatch) -> None:
    """But not their markers and index entries."""
    patch.setattr(CleanedTransactions, "is_aborted", lambda transactions, header: False)


# --- users ---


def permissions_are_read_once(patch: pytest.MonkeyPatch) -> None:
    real = Authorizer.update

    def update(authorizer: Authorizer, acls: frozenset[Acl]) -> None:
        if not authorizer._acls:
            real(authorizer, acls)

    patch.setattr(Authorizer, "update", update)


def connections_of_deleted_users_stay_open(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Listener, "close_revoked", lambda listener: None)


def quotas_are_not_enforced(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ClientQuotas, "produce_throttle_ms", lambda quotas, session, request_bytes: 0)


def acceptance_of_shared_records_is_not_stored(patch: pytest.MonkeyPatch) -> None:
    async def apply(self: SharePartition, change: Change) -> ErrorCode:
        self._locks.complete(change)
        return ErrorCode.NONE

    patch.setattr(SharePartition, "_apply", apply)


def broker_epochs_skip_the_entries_of_raft(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Proposals, "next_offset", property(lambda proposals: proposals.image.metadata_offset + 1))


def brokers_are_unfenced_with_old_metadata(patch: pytest.MonkeyPatch) -> None:
    handle = brokers.BrokerManager.heartbeat
    patch.setattr(
        brokers.BrokerManager,
        "heartbeat",
        lambda manager, heartbeat: handle(manager, replace(heartbeat, metadata_offset=heartbeat.broker_epoch)),
    )


MUTANTS = (
    Mutant(
        broker_epochs_skip_the_entries_of_raft,
        ("simultaneous_start",),
        rules=(epochs.a_broker_epoch_is_the_offset_of_its_registration,),
    ),
    Mutant(
        brokers_are_unfenced_with_old_metadata,
        ("simultaneous_start", "slow_disk"),
        rules=(epochs.an_unfenced_broker_has_applied_its_registration,),
    ),
    Mutant(records_are_acknowledged_before_they_are_durable, ("blackout", "slow_disk"), 62),
    Mutant(high_watermark_without_followers, CHANGES_OF_LEADERS),
    Mutant(high_watermark_of_the_fastest_follower, CHANGES_OF_LEADERS),
    Mutant(
        followers_of_a_new_leader_acknowledge_unsynced_records,
        ("slow_disk", "slow_disk", "isolate", "stop", "pause"),
        32,
    ),
    Mutant(followers_acknowledge_unsynced_records, ("power_loss", "slow_disk", "kill")),
    Mutant(diverging_logs_are_not_truncated, ("isolate", "kill", "slow_network"), 30),
    Mutant(truncation_ignores_leader_epochs, ("isolate", "kill", "slow_network"), 4),
    Mutant(every_replica_may_join_the_isr, (*CRASHES, *CHANGES_OF_LEADERS), 28),
    # Only a separate controller can hold an election while two brokers are away.
    Mutant(unclean_election_is_always_allowed, ("kill", "power_loss", "isolate"), 13, controllers=1),
    Mutant(duplicate_batches_are_appended, (*CRASHES, *CHANGES_OF_LEADERS), 2),
    Mutant(coordinators_respond_before_the_commit, ("isolate",), 15),
    Mutant(metadata_is_acknowledged_before_it_is_durable, CRASHES, 4),
    Mutant(
        partitions_are_assigned_before_they_are_given_up,
        ("kill",),
        start_clients=start_group_members,
        settings=GROUP_SETTINGS,
        rules=(groups.a_partition_has_one_member_at_a_time,),
    ),
    Mutant(
        acceptance_of_shared_records_is_not_stored,
        ("kill", "power_loss"),
        start_clients=start_share_members,
        settings=SHARE_SETTINGS,
        rules=(share_groups.an_accepted_record_is_never_delivered_again, share_groups.a_record_is_accepted_once),
    ),
    *(
        replace(mutant, start_clients=start_transactional_clients)
        for mutant in (
            Mutant(markers_are_sent_before_the_decision_is_committed, CHANGES_OF_LEADERS),
            Mutant(fenced_producers_keep_their_epoch, CHANGES_OF_LEADERS),
            Mutant(
                new_producers_get_the_epoch_of_the_previous_one,
                CHANGES_OF_LEADERS,
                3,
                rules=(transactions.a_transactional_producer_id_and_epoch_are_given_once,),
            ),
            Mutant(new_coordinators_do_not_send_missing_markers, ("kill",), 13),
            Mutant(
                consumers_read_committed_up_to_the_high_watermark,
                ("kill",),
                3,
                rules=(transactions.consumers_see_exactly_the_committed_records,),
            ),
            Mutant(aborted_transactions_are_not_indexed, ("kill",), 1),
            Mutant(producer_snapshots_have_no_open_transactions, CRASHES, 66),
            Mutant(
                producer_snapshots_have_no_coordinator_epoch,
                CRASHES,
                43,
                rules=(transactions.replicas_have_the_same_producers,),
            ),
            Mutant(aborted_offsets_are_committed, ("kill",), 7, rules=(transactions.every_input_is_copied_once,)),
            Mutant(
                records_of_replaced_producers_are_appended,
                ("kill",),
                5,
                rules=(transactions.a_replaced_producer_writes_nothing,),
            ),
            Mutant(one_partition_gets_no_markers, ("kill",), rules=(transactions.no_transaction_stays_open,)),
            Mutant(
                some_partitions_get_the_opposite_marker,
                ("kill",),
                rules=(
                    transactions.a_transaction_ends_the_same_way_in_every_partition,
                    transactions.every_marker_follows_a_committed_decision,
                ),
            ),
            Mutant(
                aborted_transactions_are_committed,
                ("kill",),
                1,
                rules=(transactions.a_transaction_ends_as_its_producer_requested,),
            ),
            Mutant(
                new_coordinators_forget_producers,
                ("kill",),
                2,
                rules=(transactions.producers_fail_only_when_they_are_replaced,),
            ),
            Mutant(
                completed_transactions_are_not_recorded,
                ("kill",),
                rules=(transactions.coordinators_have_the_state_of_their_log,),
            ),
            Mutant(uncommitted_records_are_stable, ("kill",)),
            Mutant(compaction_keeps_aborted_records, ("kill",), 5),
        )
    ),
    *(
        Mutant(mutate, ("kill",), first_seed, start_users, SECURE_SETTINGS, rules=(rule,))
        for mutate, first_seed, rule in (
            (permissions_are_read_once, 2, users.a_revoked_user_writes_nothing),
            (connections_of_deleted_users_stay_open, 3, users.a_revoked_user_writes_nothing),
            (quotas_are_not_enforced, 0, users.a_client_that_waits_when_it_is_throttled_stays_below_its_quota),
        )
    ),
)
