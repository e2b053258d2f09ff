"""Runs replicated coordinators: their state is rebuilt from the records of an internal topic.

Each request is handled by a rule: a function that reads the coordinator's state, and decides which records to write and
what to reply. The records are appended and applied to the state. Clients get their responses after the commit.

A frequent request, such as an offset commit, a consumer's heartbeat or EndTxn, needs no task. Its handler submits a
rule and returns a `Deferred`, and the reply waits in the partition's queue, like a produce request. A long request
takes the same steps in slices. `HandlerResult`, `Deferred` and a rule's `Reply` are generic, so mypy checks the type of
the response from the rule to the handler.
"""

from millstream.broker.coordination.decision import (
    NO_TRANSACTION,
    DataNeeded,
    Decision,
    Reply,
    TimerKey,
    TransactionalProducer,
)
from millstream.broker.coordination.partition_runtime import CoordinatorPartition
from millstream.broker.coordination.records import batches, load
from millstream.broker.coordination.runtime import (
    Coordinator,
    CoordinatorRegistry,
    CoordinatorRuntime,
    LazyCoordinator,
    partition_for,
)

__all__ = [
    "NO_TRANSACTION",
    "Coordinator",
    "CoordinatorPartition",
    "CoordinatorRegistry",
    "CoordinatorRuntime",
    "DataNeeded",
    "Decision",
    "LazyCoordinator",
    "Reply",
    "TimerKey",
    "TransactionalProducer",
    "batches",
    "load",
    "partition_for",
]
