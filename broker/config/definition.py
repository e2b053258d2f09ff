"""The definition of a setting: name, type, default, valid values and description.

Broker settings are declared as fields of dataclasses, such as those in `log_settings`. The field name is the key with
`_` in place of `.`, the annotation is the Python type, and the metadata holds the `Definition`. The same definitions
parse the configuration, answer DescribeConfigs and generate docs/reference/configuration.md.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.printing import java_double_text
from millstream.protocol.config_numbers import ConfigType

INT_MAX = 2**31 - 1
LONG_MAX = 2**63 - 1

Value = bool | int | float | str | tuple[str, ...] | None

_METADATA_KEY = "definition"
# Most settings have their unit at the end of their name. The others declare it.
_UNITS = ("ms", "bytes", "seconds", "minutes", "hours")


class UpdateMode(Enum):
    """Whether a broker setting can change while the broker runs. The values are Kafka's."""

    READ_ONLY = "read-only"
    CLUSTER_WIDE = "cluster-wide"


_TYPE_RANGES = {
    ConfigType.SHORT: (-(2**15), 2**15 - 1),
    ConfigType.INT: (-INT_MAX - 1, INT_MAX),
    ConfigType.LONG: (-LONG_MAX - 1, LONG_MAX),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Definition:
    """One setting. `default` is text as in a configuration file, or None for "not set". Ranges are inclusive.

    `derived_from` lists settings that provide the value if this one is not set, in order, each with the factor to
    multiply by. For example, `log.retention.ms` is `log.retention.minutes` × 60,000 or `log.retention.hours` ×
    3,600,000. `synonym` is the broker setting that provides the default of a topic setting.
    """

    name: str
    type: ConfigType
    default: str | None
    doc: str
    unit: str = ""
    minimum: float | None = None
    maximum: float | None = None
    choices: tuple[str, ...] = ()
    # `item_pattern` matches one item of a list. `alone` is a value that is valid only as the single item, such as
    # `*`. `form` describes the valid values in words.
    item_pattern: str = ""
    alone: str = ""
    form: str = ""
    update: UpdateMode = UpdateMode.READ_ONLY
    derived_from: tuple[tuple[str, int], ...] = ()
    synonym: str = ""
    unsupported: str = ""  # Name of the missing feature. Only the default value is accepted.

    @property
    def sensitive(self) -> bool:
        return self.type is ConfigType.PASSWORD

    @property
    def attribute(self) -> str:
        return self.name.replace(".", "_").replace("-", "_")

    def parse(self, text: str) -> Value:
        """Parse and validate `text`. Raises ConfigError, which names the valid values."""
        text = text.strip()
        value = self.read(text)
        if isinstance(value, tuple):
            self._check_list(text, value)
        elif isinstance(value, str):
            if self.choices and value not in self.choices:
                raise self._invalid_value(text)
            if self.item_pattern and value and not all(map(self._is_item, value.split(","))):
                raise self._invalid_value(text)
        elif isinstance(value, int | float) and not isinstance(value, bool):
            low, high = self.range()
            if not low <= value <= high:
                raise self._invalid_value(text)
        if self.unsupported and render(value) != (self.default or ""):
            raise ConfigError(
                f"{self.name}={text} is refused: there is no support for {self.unsupported} yet", key=self.name
            )
        return value

    def read(self, text: str) -> Value:
        """Parse a stored text without checking the range, which may have changed since the text was validated."""
        return self._convert(text.strip())

    def normalized(self, text: str) -> str:
        """`text` in Kafka's format: `true` for `TRUE`, `1000` for `0001000`."""
        rendered = render(self.read(text))
        assert rendered is not None, self.name
        return rendered

    def range(self) -> tuple[float, float]:
        """The lowest and highest valid number."""
        low, high = _TYPE_RANGES.get(self.type, (float("-inf"), float("inf")))
        return (
            low if self.minimum is None else self.minimum,
            high if self.maximum is None else self.maximum,
        )

    def valid_values(self) -> str:
        """The valid values in words, for error messages and the documentation."""
        if self.unsupported:
            return f"only {self.default}" if self.default else "only an empty list"
        if self.type is ConfigType.BOOLEAN:
            return "true or false"
        if self.choices:
            names = ", ".join(self.choices)
            return f"a list of {names}" if self.type is ConfigType.LIST else f"one of {names}"
        if self.type in (ConfigType.SHORT, ConfigType.INT, ConfigType.LONG, ConfigType.DOUBLE):
            kind = "a number" if self.type is ConfigType.DOUBLE else "a whole number"
            unit = f" of {self.unit}" if self.unit else ""
            return f"{kind}{unit}{self._bounds()}"
        if self.form:
            return self.form
        if self.type is ConfigType.LIST:
            return "a comma-separated list"
        return "text"

    def _bounds(self) -> str:
        low, high = self.range()
        type_low, type_high = _TYPE_RANGES.get(self.type, (float("-inf"), float("inf")))
        if low == type_low and high == type_high:
            return ""
        if high == type_high:
            return f", at least {low}"
        return f" from {low} to {high}"

    def _convert(self, text: str) -> Value:
        try:
            match self.type:
                case ConfigType.BOOLEAN:
                    return {"true": True, "false": False}[text.lower()]
                case ConfigType.SHORT | ConfigType.INT | ConfigType.LONG:
                    return int(_require_ascii_digits(text))
                case ConfigType.DOUBLE:
                    return float(_require_ascii_digits(text))
                case ConfigType.LIST:
                    return tuple(part for item in text.split(",") if (part := item.strip()))
                case _:
                    return text
        except (ValueError, KeyError):
            raise self._invalid_value(text) from None

    def _check_list(self, text: str, values: tuple[str, ...]) -> None:
        if self.choices and not set(values) <= set(self.choices):
            raise self._invalid_value(text)
        if self.item_pattern and values != (self.alone,) and not all(map(self._is_item, values)):
            raise self._invalid_value(text)
        if len(set(values)) < len(values):
            raise ConfigError(f"{self.name}={text} contains the same value twice", key=self.name)

    def _is_item(self, value: str) -> bool:
        return re.fullmatch(self.item_pattern, value.strip()) is not None

    def _invalid_value(self, text: str) -> ConfigError:
        shown = "(hidden)" if self.sensitive else text
        reason = f"{self.name}={shown} is not valid: it must be {self.valid_values()}"
        if self.type in _TYPE_RANGES:
            from millstream.broker.text.amounts import plain_number  # not needed for a normal start

            number = plain_number(text, self.unit)
            low, high = self.range()
            if number is not None and str(number) != text and low <= number <= high:
                reason += f"; for {text}, type {number}"
        return ConfigError(reason, key=self.name)


def _require_ascii_digits(text: str) -> str:
    """Reject what Python's number parsers accept and Kafka's do not: underscores and non-ASCII digits."""
    if "_" in text or not text.isascii():
        raise ValueError(text)
    return text


def render(value: Value) -> str | None:
    """Format a value as Kafka does. The inverse of `Definition.parse`."""
    if value is None:
        return None
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, tuple):
        return ",".join(value)
    if isinstance(value, float):
        return java_double_text(value)
    return str(value)


def setting(type: ConfigType, default: Value, doc: str, **rest: Any) -> Any:
    """A dataclass field with a setting's definition in its metadata. `definitions_of` adds the name."""
    definition = Definition(name="", type=type, default=render(default), doc=doc, **rest)
    return field(metadata={_METADATA_KEY: definition}, repr=not definition.sensitive)


def integer(default: int | None, doc: str, **rest: Any) -> Any:
    return setting(ConfigType.INT, default, doc, **rest)


def long(default: int | None, doc: str, **rest: Any) -> Any:
    return setting(ConfigType.LONG, default, doc, **rest)


def double(default: float, doc: str, **rest: Any) -> Any:
    return setting(ConfigType.DOUBLE, default, doc, **rest)


def boolean(default: bool, doc: str, **rest: Any) -> Any:
    return setting(ConfigType.BOOLEAN, default, doc, **rest)


def string(default: str | None, doc: str, **rest: Any) -> Any:
    return setting(ConfigType.STRING, default, doc, **rest)


def listing(default: tuple[str, ...] | None, doc: str, **rest: Any) -> Any:
    return setting(ConfigType.LIST, default, doc, **rest)


def definitions_of(settings_class: type[Any]) -> dict[str, Definition]:
    """The definitions that a settings dataclass declares, by key, in order of declaration."""
    result = {}
    for declared in dataclasses.fields(settings_class):
        definition = declared.metadata.get(_METADATA_KEY)
        if definition is not None:
            name = declared.name.replace("_", ".")
            last = name.rpartition(".")[2]
            unit = definition.unit or (last if last in _UNITS else "")
            result[name] = dataclasses.replace(definition, name=name, unit=unit)
    return result


def by_name(definitions: Iterable[Definition]) -> Mapping[str, Definition]:
    return {definition.name: definition for definition in definitions}


def unknown_name(name: str, known: Iterable[str], what: str) -> ConfigError:
    """The error for an unknown key. It suggests the most similar known key."""
    nearest = nearest_name(name, known)
    hint = f"; did you mean {nearest}?" if nearest else ""
    return ConfigError(f"{name} is not a {what}{hint}", key=name)


def nearest_name(name: str, known: Iterable[str], *, min_similarity: float = 0.6) -> str | None:
    """The known name that is most similar to `name`, or None if the similarity of all is below `min_similarity`."""
    import difflib  # Imported here to keep it out of a normal start.

    matches = difflib.get_close_matches(name, list(known), n=1, cutoff=min_similarity)
    return matches[0] if matches else None
