"""The records of `__transaction_state`, in Kafka's format: one for each change of a transactional id.

They have one more tagged field: `last_producer_epoch`. Kafka 4.4 forgets it at a failover, and then fences a producer
that repeats InitProducerId. The tag is far above Kafka's, and Kafka ignores it.
"""

from __future__ import annotations

from collections import defaultdict
from struct import Struct
from typing import Any

import msgspec

from millstream.broker.transactions.transaction import NO_PRODUCER_EPOCH, V1, Transaction, TransactionState
from millstream.protocol.messages.transaction_records import (
    KEYS,
    PartitionsSchema,
    TransactionLogKey,
    TransactionLogValue,
)
from millstream.protocol.versioned import decode_versioned, encode_versioned

# Version 1 has tagged fields for V2 clients. Kafka writes it since transaction.version 1.
_VALUE_VERSIONS = (0, 1)
_LAST_PRODUCER_EPOCH_TAG = 1000
_LAST_PRODUCER_EPOCH = Struct(">h")


class TransactionRecord(msgspec.Struct, frozen=True):
    """The new state of a transactional id. `transaction=None` deletes it."""

    transactional_id: str
    transaction: Transaction | None


def encode_record(record: TransactionRecord, transaction_version: int) -> tuple[bytes, bytes | None]:
    """Returns key and value of the log record, in the format for this level of the feature transaction.version.

    The state of a V2 client is always written in the format that has its fields."""
    key = KEYS.encode(TransactionLogKey(transactional_id=record.transactional_id))
    transaction = record.transaction
    if transaction is None:
        return key, None
    value = TransactionLogValue(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_status=transaction.state,
        transaction_partitions=None if transaction.state is TransactionState.EMPTY else _by_topic(transaction),
        transaction_last_update_timestamp_ms=transaction.updated_ms,
        transaction_start_timestamp_ms=transaction.start_ms,
        previous_producer_id=transaction.previous_producer_id,
        next_producer_id=transaction.next_producer_id,
        client_transaction_version=transaction.client_version,
    )
    if transaction.last_producer_epoch != NO_PRODUCER_EPOCH:
        last_epoch = _LAST_PRODUCER_EPOCH.pack(transaction.last_producer_epoch)
        value.unknown_tagged_fields = [(_LAST_PRODUCER_EPOCH_TAG, last_epoch)]
    has_tagged_fields = transaction_version > 0 or transaction.client_version != V1
    return key, encode_versioned(value, _VALUE_VERSIONS[has_tagged_fields])


def decode_record(key: bytes, value: bytes | None) -> TransactionRecord | None:
    """Decode a record of `__transaction_state`. Returns None for unknown record types. Raises ProtocolError."""
    decoded = KEYS.decode(key)
    if decoded is None:
        return None
    if value is None:
        return TransactionRecord(decoded.transactional_id, None)
    fields = decode_versioned(TransactionLogValue, value)
    partitions = frozenset(
        (topic.topic, index) for topic in fields.transaction_partitions or () for index in topic.partition_ids
    )
    last_epoch = dict(fields.unknown_tagged_fields or ()).get(_LAST_PRODUCER_EPOCH_TAG)
    transaction = Transaction(
        producer_id=fields.producer_id,
        producer_epoch=fields.producer_epoch,
        timeout_ms=fields.transaction_timeout_ms,
        state=TransactionState(fields.transaction_status),
        partitions=partitions,
        start_ms=fields.transaction_start_timestamp_ms,
        updated_ms=fields.transaction_last_update_timestamp_ms,
        last_producer_epoch=NO_PRODUCER_EPOCH if last_epoch is None else _LAST_PRODUCER_EPOCH.unpack(last_epoch)[0],
        previous_producer_id=fields.previous_producer_id,
        next_producer_id=fields.next_producer_id,
        client_version=fields.client_transaction_version,
    )
    return TransactionRecord(decoded.transactional_id, transaction)


def dump_record(key: bytes, value: bytes | None) -> dict[str, Any]:
    """The fields of a record, for `millstream log dump`. Raises ProtocolError."""
    record = decode_record(key, value)
    if record is None:
        return {"problem": "unknown type of record"}
    transaction = record.transaction
    if transaction is None:
        return {"transactional_id": record.transactional_id, "state": None}
    return {
        "transactional_id": record.transactional_id,
        "state": transaction.state.kafka_name,
        "producer_id": transaction.producer_id,
        "producer_epoch": transaction.producer_epoch,
        "partitions": [f"{topic}-{index}" for topic, index in sorted(transaction.partitions)],
        "start_ms": transaction.start_ms,
        "timeout_ms": transaction.timeout_ms,
        "next_producer_id": transaction.next_producer_id,
        "client_version": transaction.client_version,
    }


def _by_topic(transaction: Transaction) -> list[PartitionsSchema]:
    by_topic: defaultdict[str, list[int]] = defaultdict(list)
    for topic, index in sorted(transaction.partitions):
        by_topic[topic].append(index)
    return [PartitionsSchema(topic=topic, partition_ids=indexes) for topic, indexes in by_topic.items()]
