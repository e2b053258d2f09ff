"""What AlterConfigs and IncrementalAlterConfigs requests change, for every kind of resource.

The result is a mapping of `Changes`: each key with its new text, or None if the key returns to its default. These
functions change no state; the caller writes the changes to the cluster metadata.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from millstream.broker.config.definition import Definition
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.config_numbers import AlterOperation, ConfigType
from millstream.protocol.errors import ErrorCode, KafkaError

Changes = dict[str, str | None]


@dataclass(frozen=True, slots=True)
class Alteration:
    """One operation of an IncrementalAlterConfigs request. `value` is None only for DELETE."""

    name: str
    operation: int
    value: str | None


def replace_all(existing: Mapping[str, str], given: Mapping[str, str | None]) -> Changes:
    """The changes of an AlterConfigs request: set the given keys and reset all other existing ones."""
    return {name: None for name in existing if name not in given} | _without_nulls(given)


def apply_alterations(
    existing: Mapping[str, str],
    alterations: Sequence[Alteration],
    definition_of: Callable[[str], Definition],
) -> Changes:
    """The changes of an IncrementalAlterConfigs request, which affects only the named keys.

    Raises KafkaError with the error code that Kafka returns.
    """
    names: set[str] = set()
    for alteration in alterations:
        if alteration.name in names:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"{alteration.name} is given more than once")
        names.add(alteration.name)
    changes: Changes = {}
    for alteration in alterations:
        if alteration.operation == AlterOperation.DELETE:
            changes[alteration.name] = None
            continue
        if alteration.value is None:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"{alteration.name} has no value")
        if alteration.operation == AlterOperation.SET:
            changes[alteration.name] = alteration.value
        else:
            definition = _find_definition(definition_of, alteration.name)
            changes[alteration.name] = _change_list(definition, existing, alteration)
    return changes


def _find_definition(definition_of: Callable[[str], Definition], name: str) -> Definition:
    try:
        return definition_of(name)
    except ConfigError as error:
        raise KafkaError(ErrorCode.INVALID_CONFIG, str(error)) from None


def _change_list(definition: Definition, existing: Mapping[str, str], alteration: Alteration) -> str:
    if definition.type is not ConfigType.LIST:
        raise KafkaError(
            ErrorCode.INVALID_CONFIG,
            f"{definition.name} is not a list, so nothing can be appended to it or subtracted from it",
        )
    assert alteration.value is not None, alteration
    items = _items(existing.get(definition.name, definition.default or ""))
    given_items = _items(alteration.value)
    if alteration.operation == AlterOperation.APPEND:
        return ",".join(dict.fromkeys([*items, *given_items]))
    if alteration.operation == AlterOperation.SUBTRACT:
        return ",".join(item for item in items if item not in given_items)
    raise KafkaError(ErrorCode.INVALID_REQUEST, f"{alteration.operation} is not a config operation")


def _items(text: str) -> list[str]:
    return [part for item in text.split(",") if (part := item.strip())]


def outcome_of(existing: Mapping[str, str], changes: Changes) -> dict[str, str]:
    """All settings of a resource after `changes`."""
    outcome = dict(existing)
    for name, text in changes.items():
        if text is None:
            outcome.pop(name, None)
        else:
            outcome[name] = text
    return outcome


def _without_nulls(given: Mapping[str, str | None]) -> Changes:
    nulls = [name for name, text in given.items() if text is None]
    if nulls:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{', '.join(nulls)}: the value is missing")
    return dict(given)
