"""Finds the open transactions that hold consumers back, tells which of them hang, and aborts one (KIP-664)."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from millstream.broker.client.acls import describe_entries
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.mirrors import mirrored_topics
from millstream.broker.client.transactions import (
    OPEN_STATES,
    OpenTransaction,
    coordinated_transactions,
    fence_producer,
    open_transactions,
    write_abort_marker,
)
from millstream.broker.operations.plan import SILENT, Plan, Report, Result
from millstream.broker.security import AclFilter, Resource
from millstream.broker.text.topic_names import TRANSACTION_STATE, name_partitions
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.transaction_states import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    TransactionState,
)
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse

HANGING = "Hanging"
# Only an ACL for all transactional ids matches this one.
ALL_IDS = "*"


class MayBeCommitted(ClientError):
    """It is not certain that the transaction hangs."""


@dataclass(frozen=True, slots=True)
class BlockingTransaction(OpenTransaction):
    """An open transaction. Consumers with isolation.level=read_committed cannot read past it.

    `known` is its state at its coordinator. Without one it hangs, unless `doubt` says why that is not certain."""

    known: TransactionState | None
    doubt: str

    @property
    def state(self) -> str:
        return self.known.transaction_state if self.known else "Unknown" if self.doubt else HANGING

    @property
    def obstacle(self) -> str:
        """Why it must not be aborted. An abort marker in one partition could split a transaction that is committed."""
        if self.doubt:
            return f"it is not known whether the transaction hangs: {self.doubt}"
        return "" if self.state in (HANGING, "Ongoing") else f"its coordinator is ending the transaction ({self.state})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Abort(Plan):
    found: BlockingTransaction

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        """Abort the transaction in all its partitions, through its coordinator. One that hangs only gets a marker."""
        found = self.found
        if found.known is not None:
            client.retry(partial(fence_producer, client, found.known))
            return Result(None)
        client.retry(partial(write_abort_marker, client, found))
        if any(one.identity == found.identity for one in open_transactions(client, [(found.topic, found.partition)])):
            raise ClientError("the transaction is still open. In the copy of a mirror, only its source can end it")
        return Result(None)


def plan_abort(
    client: Client, partition: TopicPartition, start_offset: int, *, sees_all_ids: bool, accepts_doubt: bool = False
) -> Abort:
    """Abort the open transaction that starts at `start_offset`. Raises ClientError if there is none, or an obstacle."""
    name, still_open = "{}-{}".format(*partition), blocking_transactions(client, [partition], sees_all_ids=sees_all_ids)
    found = next((one for one in still_open if one.producer.current_txn_start_offset == start_offset), None)
    if found is None:
        raise ClientError(f"partition {name} has no open transaction that starts at offset {start_offset}")
    if found.doubt and not accepts_doubt:
        raise MayBeCommitted(f"nothing was aborted, because {found.obstacle}")
    if found.obstacle and not found.doubt:
        raise ClientError(f"nothing was aborted, because {found.obstacle}. Wait for that")
    losses = [
        f"Consumers with read_committed never get its messages, which begin at offset {start_offset:,} of {name}."
    ]
    count = "No coordinator knows the transaction. If it hangs in other partitions, abort it there, too."
    if found.known is not None:
        losses.append(f"Its producer {found.known.transactional_id} is fenced, and must be started again.")
        names = [f"{topic.topic}-{index}" for topic in found.known.topics for index in topic.partitions]
        count = f"It is aborted in all its partitions: {name_partitions(names)}."
    elif found.doubt:
        count = "It is unknown whether the transaction is committed in other partitions."
    return Abort(title="Abort the transaction", losses=losses, counts=[count], found=found)


def abort_all_of_node(client: Client) -> None:
    """Abort the open transactions that the client's node coordinates, and wait for their markers.

    This is for the reset of a test's cluster. It fences the producers."""

    def end() -> None:
        listed = client.any().send(ListTransactionsRequest(state_filters=list(OPEN_STATES)), ListTransactionsResponse)
        check(listed.error_code, None, about="cannot list the transactions")
        for each in listed.transaction_states:
            if each.transaction_state == "Ongoing":
                request = InitProducerIdRequest(transactional_id=each.transactional_id, transaction_timeout_ms=1)
                response = client.any().send(request, InitProducerIdResponse)
                check(response.error_code, None, about=f"transactional id {each.transactional_id}")
        if listed.transaction_states:
            raise KafkaError(ErrorCode.CONCURRENT_TRANSACTIONS, "a transaction has not ended yet")

    client.retry(end)


def blocking_transactions(
    client: Client, partitions: list[TopicPartition], *, sees_all_ids: bool
) -> list[BlockingTransaction]:
    """The open transactions of partitions, each with what its coordinator knows.

    A coordinator lists a partition from before the first record until after the marker. So a transaction hangs if it
    is open both before and after no coordinator has listed it. That needs no waiting."""
    if not (before := open_transactions(client, partitions)):
        return []
    coordinators = _coordinators(client)
    known = coordinated_transactions(client, {one.producer.producer_id for one in before})
    mirrored = mirrored_topics(client)
    doubt = ""
    if not sees_all_ids or coordinators is None or mirrored is None:
        doubt = f"you may not describe the cluster, {TRANSACTION_STATE} and all transactional ids"
    elif any(leader < 0 for leader, _ in coordinators) or coordinators != _coordinators(client):
        doubt = f"a partition of {TRANSACTION_STATE} has no leader, or has just got another one"
    found, identities = [], {one.identity for one in before}
    for one in open_transactions(client, sorted({(one.topic, one.partition) for one in before})):
        if one.identity in identities:
            state = known.get((one.producer.producer_id, one.topic, one.partition))
            reason = "it belongs to the source of a mirror" if one.topic in (mirrored or ()) else doubt
            found.append(BlockingTransaction(one.topic, one.partition, one.producer, state, "" if state else reason))
    return found


def may_describe_all_ids(client: Client) -> bool:
    """Whether lists of transactions are complete. Brokers leave out the ids that the user may not describe.

    Every id has the permissions of a name in an ACL, or those of `ALL_IDS`. So it is enough to ask about these."""
    try:
        acls = describe_entries(client, AclFilter(Resource.TRANSACTIONAL_ID))
    except KafkaError as error:
        return error.code is ErrorCode.SECURITY_DISABLED
    request = DescribeTransactionsRequest(transactional_ids=sorted({ALL_IDS, *(each.name or "" for each in acls)}))
    states = client.any().send(request, DescribeTransactionsResponse).transaction_states
    return all(each.error_code != ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED for each in states)


def _coordinators(client: Client) -> list[tuple[int, int]] | None:
    """The leader and its epoch for each partition with the state of transactions. None if the user may not see them."""
    [topic] = client.retry(lambda: client.metadata([TRANSACTION_STATE])).topics
    if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return None
    return [
        (each.leader_id, each.leader_epoch) for each in sorted(topic.partitions, key=lambda one: one.partition_index)
    ]
