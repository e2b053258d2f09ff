"""Subscriptions to metrics of clients (KIP-714): config resources, which the tool kafka-client-metrics creates."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from millstream.broker.config.alterations import Changes
from millstream.broker.config.definition import Definition, definitions_of, integer, listing, unknown_name
from millstream.broker.config.describe import DescribedConfig, Synonym
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.patterns import compile_pattern
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from regex import Pattern

# Properties of a client that `match` can name.
CLIENT_PROPERTIES = (
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
)


@dataclass(frozen=True, kw_only=True)
class SubscriptionSettings:
    """The settings of one subscription."""

    metrics: tuple[str, ...] = listing((), "Prefixes of the names of the metrics. `*` means all metrics.")
    interval_ms: int = integer(300000, "How often a client sends the metrics.", minimum=100, maximum=3600000)
    match: tuple[str, ...] = listing(
        (), "The clients, as PROPERTY=REGULAR_EXPRESSION. All must match. If it is empty, every client matches."
    )


SUBSCRIPTION_DEFINITIONS = definitions_of(SubscriptionSettings)


def subscription_definition(name: str) -> Definition:
    """The definition of a subscription's setting. Raises ConfigError for an unknown name."""
    if name not in SUBSCRIPTION_DEFINITIONS:
        raise unknown_name(name, SUBSCRIPTION_DEFINITIONS, "setting of a client metrics subscription")
    return SUBSCRIPTION_DEFINITIONS[name]


def check_subscription_changes(changes: Changes) -> Changes:
    """Validate changes to a subscription. Raises KafkaError with the error code that Kafka returns."""
    for name, text in changes.items():
        if text is None:
            continue
        with _refused_as(ErrorCode.INVALID_REQUEST):
            definition = subscription_definition(name)
            with _refused_as(ErrorCode.INVALID_CONFIG):
                definition.read(text)  # checks only the type
            definition.parse(text)  # also checks the range
    match_patterns(changes.get("match") or "")
    return changes


@contextmanager
def _refused_as(code: ErrorCode) -> Iterator[None]:
    try:
        yield
    except ConfigError as error:
        raise KafkaError(code, str(error)) from None


def match_patterns(match: str) -> Mapping[str, Pattern[str]]:
    """Parse the setting `match` into one regular expression per client property. Raises KafkaError(INVALID_CONFIG)."""
    patterns, items = {}, match.split(",") if match.strip() else []
    # The last pattern of a property counts, so that a long list costs no more than a short one.
    for item in {each.partition("=")[0].strip(): each for each in items}.values():
        name, _, pattern = (part.strip() for part in item.partition("="))
        try:
            if name not in CLIENT_PROPERTIES or not pattern or "=" in pattern:
                raise ValueError(f"it must be PROPERTY=REGULAR_EXPRESSION with one of {', '.join(CLIENT_PROPERTIES)}")
            patterns[name] = compile_pattern(pattern)
        except ValueError as error:
            raise KafkaError(ErrorCode.INVALID_CONFIG, f"match={item} is not valid: {error}") from None
    return patterns


def describe_subscription(values: Mapping[str, str]) -> list[DescribedConfig]:
    """Describe all settings of a client metrics subscription. Those missing in `values` have their default."""
    described = []
    for name, definition in SUBSCRIPTION_DEFINITIONS.items():
        source = ConfigSource.CLIENT_METRICS if name in values else ConfigSource.DEFAULT
        value = values.get(name, definition.default)
        described.append(DescribedConfig(definition, value, source, False, [Synonym(name, value, source)]))
    return described
