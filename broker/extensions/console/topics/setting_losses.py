"""What topics lose by a change of their own settings, or of the defaults that they inherit from nodes."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from millstream.broker.client.offsets import found_or_end
from millstream.broker.config.topic_configs import TOPIC_DEFINITIONS, topic_default
from millstream.broker.extensions.console.confirmation import Effect
from millstream.broker.extensions.console.gateway.partition_logs import LogReader
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.extensions.console.rendering.layout import as_sentence, size
from millstream.broker.extensions.console.topics.retention import Retention
from millstream.broker.extensions.console.topics.settings import SettingChange
from millstream.broker.metadata import TopicImage
from millstream.broker.state_topics import STATE_OF, settings_warning
from millstream.broker.text import count_text, duration_text

# How many topics get a count of their lost records. Each needs requests to its leaders.
COUNTED_MAX = 20
_FLUSH = "With flush=interval or os, a power failure loses more acknowledged messages."
# What is at risk if a setting gets a lower or a higher value. False is lower than true.
_IF_LOWER = {
    "min.insync.replicas": "Messages with acks=all are acknowledged with fewer copies, and are lost if those fail.",
    "remote.storage.enable": "The messages that only the object store has are deleted.",
}
_IF_HIGHER = {
    "min.insync.replicas": "Producers with acks=all are refused while fewer replicas than this are in sync.",
    "unclean.leader.election.enable": (
        "A replica that is not in sync can become leader, at once where a partition has none. "
        "The messages that it lacks are lost."
    ),
    "flush.messages": _FLUSH,
    "flush.ms": _FLUSH,
}
_IF_LOWER_AND_COMPACTED = {
    "delete.retention.ms": "Tombstones are removed sooner. A slower consumer misses the deletion of their keys.",
    "min.compaction.lag.ms": "The earlier messages of a key are deleted sooner.",
}
WATCHED = {"cleanup.policy", "retention.ms", "retention.bytes", *_IF_LOWER, *_IF_HIGHER, *_IF_LOWER_AND_COMPACTED}


@dataclass(frozen=True, slots=True)
class Comparison:
    """The texts of the settings that apply to a topic before and after a change. Missing ones have their defaults."""

    before: Mapping[str, str]
    after: Mapping[str, str]

    def values(self, name: str) -> list[Any]:
        read = TOPIC_DEFINITIONS[name].read
        return [read(texts[name]) if name in texts else topic_default(name) for texts in (self.before, self.after)]

    def retentions(self) -> Iterator[Retention]:
        policies = map(",".join, self.values("cleanup.policy"))
        return map(Retention, policies, self.values("retention.ms"), self.values("retention.bytes"))

    def lowered_limits(self) -> list[float]:
        """The new limits of age and size. Infinite where the limit is not lowered."""
        before, after = (each.limits() for each in self.retentions())
        return [new if new < old else math.inf for old, new in zip(before, after, strict=True)]

    def losses(self) -> Iterator[str]:
        before, after = self.retentions()
        age_ms, size_bytes = self.lowered_limits()
        if age_ms < math.inf:
            age = f"{age_ms} ms" if age_ms < 1000 else duration_text(age_ms / 1000)
            yield f"Messages that are older than {age} are deleted."
        if size_bytes < math.inf:
            yield f"The oldest messages are deleted while a partition has more than {size(int(size_bytes))}."
        if after.is_compacted and not before.is_compacted:
            yield "Only the newest message of each key stays. Messages without a key are deleted, and new ones refused."
        if_lower = _IF_LOWER | _IF_LOWER_AND_COMPACTED if after.is_compacted else _IF_LOWER
        for sign, risks in ((-1, if_lower), (1, _IF_HIGHER)):
            for name, risk in risks.items():
                old, new = self.values(name)
                # A setting without a value follows from the number of replicas, so it may move either way.
                if old != new and (None in (old, new) or sign * (new - old) > 0):
                    yield risk


async def settings_effect(
    visitor: Visitor,
    logs: LogReader,
    change: SettingChange,
    place: str,
    losses: Sequence[str],
    topics: Sequence[tuple[TopicImage, Comparison]],
    notes: Sequence[str] = (),
) -> Effect | None:
    """The effect of a change with these `losses` in these `topics`. `place` says where the setting changes."""
    of_state = [settings_warning(topic.name, each.after) for topic, each in topics if topic.name in STATE_OF]
    if not (losses := [*losses, *map(as_sentence, filter(None, of_state))]):
        return None
    shortened = [(topic, limits) for topic, each in topics if min(limits := each.lowered_limits()) < math.inf]
    counted = await asyncio.gather(*[_lost(visitor, logs, topic, *limits) for topic, limits in shortened[:COUNTED_MAX]])
    rest = len(shortened) - len(counted)
    return Effect(
        title=f"Change {change.name} {place}" if change.value else f"Use the default of {change.name} {place}",
        button="Change the setting",
        losses=losses,
        basis=[change.value, [topic.topic_id.hex() for topic, _ in topics]],
        counts=[sentence for _, sentence in counted],
        amount=sum(amount for amount, _ in counted),
        is_estimate=True,
        notes=[*notes, f"The messages of {count_text(rest, 'more topic')} are not counted."] if rest else notes,
    )


async def _lost(
    visitor: Visitor, logs: LogReader, topic: TopicImage, age_ms: float, size_bytes: float
) -> tuple[int, str]:
    """About how many offsets of a topic are beyond these limits, and a sentence that says so."""
    unknown_loss = f"How many messages {topic.name} loses is unknown, because"
    settings = visitor.view.topic_settings(topic.name)
    if size_bytes < math.inf and settings and settings.value("remote.storage.enable"):
        return 0, f"{unknown_loss} the bytes in the object store count, too."
    found = {index: log for (_, index), log in (await logs.read([topic])).found.items()}
    kept_from = {index: log.start_offset for index, log in found.items()}
    if age_ms < math.inf:
        with closing(TopicClient(topic, visitor.connect)) as client:
            kept_from = await client.offsets(found, max(0, visitor.view.now_ms() - int(age_ms)))
    if not kept_from:
        return 0, f"{unknown_loss} its offsets cannot be read."
    lost = total = 0
    for index, offset in kept_from.items():
        start, end, stored_bytes = found[index]
        excess = 1 - size_bytes / stored_bytes if stored_bytes > size_bytes else 0
        lost += max(found_or_end(offset, end) - start, round(excess * (end - start)))
        total += end - start
    sentence = f"{topic.name} loses the messages of about {lost:,} of its {count_text(total, 'offset')}."
    if unknown := len(topic.partitions) - len(kept_from):
        sentence += f" The loss in {count_text(unknown, 'more partition')} is unknown."
    return lost, sentence
