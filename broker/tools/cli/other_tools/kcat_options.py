"""kcat's command line: its way to write options."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence

from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.files import TextFileError, read_latin_1_file

MODES = frozenset({"-C", "-P", "-L", "-Q", "-G"})
BROKER_SETTINGS = ("bootstrap.servers", "metadata.broker.list")
CONNECTION_SETTINGS = ("security.protocol", "sasl.", "ssl.", "enable.ssl.")
_FLAGS, _WITH_VALUE = "CPLQJZequl", "GtpocKkfsrzHbDXF"
# Flags can be joined, and the last option of a word can have its value attached: -Ceqc5.
_WORD = re.compile(f"-(?=.)([{_FLAGS}]*)(?:([{_WITH_VALUE}])(.*))?", re.DOTALL)
_OUR_FLAGS = ("--json", "--tombstones", "--as-written", "--sync", "--")
# The options whose value is any text, so that it can look like flags. Ids in base64url can begin with a dash.
_WITH_TEXT = (
    "--key", "--header", "--group", "--key-separator", "--format", "--file", "--value-file", "--command-config",
    "--consumer.config", "--producer.config", "--formatter-config", "--reader-config",
)  # fmt: skip
_LONG_NAMES = {"-k": "--key", "-H": "--header", "-g": "--group"}
_OUR_FORMATS = ("value", "key-value", "full", "json")


def spelled_out(arguments: Sequence[str]) -> list[str]:
    """A command line with one of kcat's modes, with a word for each option and value.

    Of other command lines, only `with_attached_values` changes the form."""
    arguments = with_attached_values(arguments)
    options = list(_options(arguments))
    if MODES.isdisjoint(option[0] for option in options):
        return list(arguments)
    brokers: list[str] = []
    words: list[str] = []
    for option in _with_settings_of_files(options):
        name, _, value = option[-1].partition("=")
        if option[0] == "-X" and name in BROKER_SETTINGS:
            brokers = ["-b", value]  # it comes first, so that -b overrules it
        elif option != ["-p", "-1"]:  # any partition, which is the default
            words += option
    return with_attached_values(brokers + words)


def with_attached_values(arguments: Sequence[str]) -> list[str]:
    """Replace `--key -Lk3` with `--key=-Lk3`, so that no later step takes the value for options."""
    words: list[str] = []
    rest = list(arguments)
    while rest and rest[0] != "--":
        word = rest.pop(0)
        name = _LONG_NAMES.get(word, word)
        words.append(f"{name}={rest.pop(0)}" if name in _WITH_TEXT and rest and rest[0].startswith("-") else word)
    return words + rest


def with_file_options(arguments: Sequence[str]) -> list[str]:
    """Put an option before each file of `kcat -P -t TOPIC`. A file is one record, or with -l one for each line."""
    if "-P" not in arguments or "-t" not in arguments:
        return list(arguments)
    options = list(_options(arguments))
    file_option = "--file" if ["-l"] in options else "--value-file"
    words: list[str] = []
    is_value = False
    for option in options:
        if not option[0].startswith("-") and not is_value:
            words.append(file_option)
        if option not in (["-l"], ["--"]):
            words += option
        is_value = option[0].startswith("--") and "=" not in option[0] and option[0] not in _OUR_FLAGS
    return words


def _options(arguments: Sequence[str]) -> Iterator[list[str]]:
    """Each short option with its value, and each other word alone."""
    rest = list(arguments)
    while rest:
        word = rest.pop(0)
        if word.startswith("-l") and os.path.isfile(word[2:]):
            yield from (["-l"], [word[2:]])
        elif found := _WORD.fullmatch(word):
            flags, letter, attached = found.groups()
            yield from ([f"-{flag}"] for flag in flags)
            # Our own -f is a flag of `consume`.
            if letter == "f" and not attached and rest and rest[0].startswith("-") and "%" not in rest[0]:
                yield ["-f"]
            elif letter:
                yield [f"-{letter}", attached or rest.pop(0)] if attached or rest else [f"-{letter}"]
        else:
            yield [word]


def _with_settings_of_files(options: list[list[str]]) -> list[list[str]]:
    """Replace -F FILE with an -X for each setting that no -X overrules. Our own -F names a format."""
    given = {option[-1].partition("=")[0] for option in options if option[0] == "-X"}
    result = []
    for option in options:
        if option[0] == "-F" and option[-1] not in _OUR_FORMATS and os.path.exists(option[-1]):
            settings = _settings_in(option[-1])
            result += [["-X", f"{name}={value}"] for name, value in settings.items() if name not in given]
        else:
            result.append(option)
    return result


def _settings_in(path: str) -> dict[str, str]:
    """Unlike Java's properties, kcat's file has no escapes, so a password keeps its backslashes. Raises ConfigError."""
    try:
        lines = [line.strip() for line in read_latin_1_file(path).split("\n")]
    except (OSError, TextFileError) as error:
        raise ConfigError(f"cannot read {path}: {getattr(error, 'strerror', error)}", key=None) from None
    settings = {}
    for number, line in enumerate(lines, 1):
        if line and not line.startswith("#"):
            name, separator, value = line.partition("=")
            if not separator:
                raise ConfigError(f"{path}, line {number}: write a setting as NAME=VALUE", key=None)
            settings[name.strip()] = value.strip()
    return settings
