"""What `millstream groups describe` says about the causes of a lag."""

from __future__ import annotations

from dataclasses import asdict, dataclass

from millstream.broker.client.group_history import Recent
from millstream.broker.health.groups import Cause, event_text
from millstream.broker.tools.cli.output import say


@dataclass(frozen=True, slots=True)
class Explanation:
    """`recent` is None if the coordinator does not report the history of its groups."""

    causes: list[Cause]
    recent: Recent | None
    shows_history: bool

    def as_json(self) -> dict[str, object]:
        recent = {} if self.recent is None else asdict(self.recent)
        history = {key: recent.get(key) for key in ("rebalances", "timeouts")}
        return {"causes": [asdict(cause) for cause in self.causes], **history}

    def say(self) -> None:
        """Print to stderr, so that the table on stdout stays one. A group that keeps up needs no explanation."""
        for cause in self.causes:
            say(cause.text)
        if self.recent is not None and self.recent.rebalances and self.shows_history:
            say("Recent rebalances:")
            for event in self.recent.rebalances:
                say(f"  {event_text(event)}")
