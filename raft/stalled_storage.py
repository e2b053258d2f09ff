"""What a follower may send while its storage does not finish a write.

A leader sends more entries only to a follower that responds. Most responses wait for the disk, and after an election
all of them do, because the new term is not durable. These promise nothing that a crash could undo, so they need not
wait:

| message | why it is safe |
|---|---|
| HeartbeatResponse | it says that the node has not voted in a later term yet |
| ReadIndexRequest, rejected append | they count towards no majority |
| acknowledgement up to `settled_index` | these entries are durable, and no leader can replace them |

`settled_index` was committed in the durable term or earlier. A later commit index is not enough: after a crash the node
is in its durable term again, and a deposed leader of that term could still replace those entries.
"""

from __future__ import annotations

from collections import deque

from millstream.raft.messages import AppendResponse, HeartbeatResponse, Message, ReadIndexRequest
from millstream.raft.state import RaftState

# How many messages wait for stalled storage. Older ones are dropped, as a network may do.
HELD_MESSAGES_MAX = 256


class HeldMessages:
    """The messages that wait until stalled storage works again."""

    def __init__(self, settled_index: int) -> None:
        self.settled_index = settled_index
        self._held: deque[Message] = deque(maxlen=HELD_MESSAGES_MAX)

    def hold(self, state: RaftState, messages: list[Message]) -> list[Message]:
        """Keep the messages that depend on storage. Returns what may be sent now."""
        sendable: list[Message] = []
        for message in messages:
            if (message.term, message.recipient) != (state.term, state.leader):
                self._held.append(message)
            elif isinstance(message, AppendResponse) and not message.rejected:
                self._held.append(message)
                index = min(message.index, self.settled_index)
                sendable.append(AppendResponse(state.term, state.id, state.leader, index))
            elif isinstance(message, AppendResponse | HeartbeatResponse | ReadIndexRequest):
                sendable.append(message)
            else:
                self._held.append(message)
        return sendable

    def release(self) -> list[Message]:
        messages = list(self._held)
        self._held.clear()
        return messages
