"""Errors in settings. They are outside `config/`, so that commands can use them without loading all settings."""

from __future__ import annotations

from collections.abc import Sequence


class ConfigError(Exception):
    """An invalid configuration. The message is a sentence for the user.

    `key` is the invalid setting, from which the caller finds its source. It is None if the error does not concern one
    setting.
    """

    def __init__(self, sentence: str, *, key: str | None) -> None:
        super().__init__(sentence)
        self.key = key


class ConfigErrors(ConfigError):
    """Several invalid settings. The message has a line for each of `errors`."""

    def __init__(self, errors: Sequence[ConfigError]) -> None:
        super().__init__("\n".join(map(str, errors)), key=errors[0].key)
        self.errors = errors
