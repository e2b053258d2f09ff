"""The transaction coordinator (KIP-98): transactional ids, their open transactions, and the markers that end them.

Its state is in the internal topic `__transaction_state`, in Kafka's format.

| module | contents |
|---|---|
| `verification.py` | a leader checks that its partition is in the transaction, or adds it |
| `markers.py`, `marker_writer.py` | send markers to all partitions, and append those of this node |
"""

from millstream.broker.transactions.broker_channel import BrokerChannel
from millstream.broker.transactions.coordinator import TransactionCoordinator
from millstream.broker.transactions.marker_writer import MarkerWriter
from millstream.broker.transactions.records import dump_record
from millstream.broker.transactions.transaction import (
    NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID,
    V1,
    V2,
    Transaction,
    TransactionState,
)
from millstream.broker.transactions.verification import (
    PartitionKey,
    TransactionVerifier,
    Unverified,
    has_several_producers,
)

__all__ = [
    "NO_PRODUCER_EPOCH",
    "NO_PRODUCER_ID",
    "V1",
    "V2",
    "BrokerChannel",
    "MarkerWriter",
    "PartitionKey",
    "Transaction",
    "TransactionCoordinator",
    "TransactionState",
    "TransactionVerifier",
    "Unverified",
    "dump_record",
    "has_several_producers",
]
