"""The result of a coordinator rule: records to append, replies to send, timers to set.

A rule gets the state, the request and an empty `Decision`, which it fills. It never changes replicated state: only the
replay of records does. A rule may change what a coordinator keeps in memory and does not write to its log:
- requests that wait for others, such as those of a group that rebalances;
- the rebalance of a classic group. As in Kafka, its new generation is written when the leader sends the assignment;
- caches, and notes about what was already said to a member.

Such a change stays if the append fails, so it must be correct without the records of its decision.

The runtime then:
1. appends `records` and replays them immediately,
2. sets and cancels timers,
3. sends each reply when everything that was appended before it is committed,
4. runs the rule `then` on the state after the replay,
5. runs the rule `committed` when the records are committed. Use it for effects that cannot be undone.

If the append fails, nothing was written, and `then` and `committed` do not run. What happens to the replies depends on
`refused`:
- without it, every reply becomes the error of the append;
- with it, the replies are sent unchanged, and `refused` replies to requests that depended on the records.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, NamedTuple, Protocol, TypeAlias, TypeVar

import msgspec

from millstream.protocol.errors import ErrorCode, KafkaError

# Identifies a timer within one partition's coordinator. The first element is the kind of timer. Further elements say
# what it belongs to, such as a transactional id.
TimerKey: TypeAlias = tuple[str, ...]

R = TypeVar("R")
T = TypeVar("T")
T_contra = TypeVar("T_contra", contravariant=True)


class Reply(Protocol[T_contra]):
    """A request that waits for its response. Rules do not call it: they store it, or pass it to `Decision.reply`.

    The runtime calls it with the response or a KafkaError. That may be within a commit, so it must not run a rule."""

    def __call__(self, outcome: T_contra | KafkaError, /) -> None: ...


class TransactionalProducer(NamedTuple):
    producer_id: int
    producer_epoch: int


# For records that do not belong to a transaction.
NO_TRANSACTION = TransactionalProducer(-1, -1)


class DataNeeded:
    """A reply that is not sent: the rule runs again with data that it cannot get itself, see `submit_with`.

    Subclasses say which data. Such data takes too long to compute within a rule, or comes from another node."""

    __slots__ = ()


class Decision(msgspec.Struct, Generic[R], eq=False):
    now_ms: int
    records: list[R] = []
    # Whether each record is valid without the others, so that they may go into several batches.
    may_be_split: bool = False
    # Write the records as a part of this producer's transaction.
    producer: TransactionalProducer | None = None
    replies: list[tuple[Reply[Any], object]] = []
    timers: list[tuple[TimerKey, int | None]] = []
    then: Callable[[Decision[R]], None] | None = None
    committed: Callable[[Decision[R]], None] | None = None
    # Called with the error code for the client if the append fails.
    refused: Callable[[Decision[R], ErrorCode], None] | None = None

    def reply(self, to: Reply[T], response: T | KafkaError) -> None:
        """Reply with a response message, or with a KafkaError, which is then raised at the caller of `ask`."""
        self.replies.append((to, response))

    def schedule(self, key: TimerKey, delay_ms: int) -> None:
        """Let the timer `key` expire once, `delay_ms` from now. Replaces an earlier schedule."""
        self.timers.append((key, delay_ms))

    def cancel(self, key: TimerKey) -> None:
        self.timers.append((key, None))
