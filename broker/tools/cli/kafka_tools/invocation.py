"""The tool of Kafka under whose name the current command runs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

# Kafka's default.api.timeout.ms and max.block.ms.
TIMEOUT_S = 60.0
CONSUMER, PRODUCER = "kafka-console-consumer", "kafka-console-producer"
TOPICS, GROUPS, CONFIGS, OFFSETS = "kafka-topics", "kafka-consumer-groups", "kafka-configs", "kafka-get-offsets"
LOG_DIRS = "kafka-log-dirs"


@dataclass(frozen=True, slots=True)
class KafkaTool:
    """`name` is without .sh, and `arguments` are as they were typed."""

    name: str
    arguments: Sequence[str]

    def has(self, option: str) -> bool:
        return any(argument.partition("=")[0] == option for argument in self.arguments)

    @property
    def waits_for_broker(self) -> bool:
        """Kafka's kafka-broker-api-versions fails at once. The console consumer has a wait of its own."""
        return self.name not in ("kafka-broker-api-versions", CONSUMER)

    @property
    def has_kafkas_output(self) -> bool:
        return self.name in (TOPICS, GROUPS, CONFIGS, OFFSETS, LOG_DIRS) and not self.has("--json")


_current: ContextVar[KafkaTool | None] = ContextVar("kafka_tool", default=None)


@contextmanager
def running_as(tool: KafkaTool) -> Iterator[None]:
    token = _current.set(tool)
    try:
        yield
    finally:
        _current.reset(token)


def current_tool() -> KafkaTool | None:
    return _current.get()


def imitated_tool() -> KafkaTool | None:
    """The tool whose output the command must print. None if the command prints its own."""
    tool = current_tool()
    return tool if tool is not None and tool.has_kafkas_output else None
