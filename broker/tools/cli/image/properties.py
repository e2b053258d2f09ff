"""The `server.properties` that the Docker image has where Kafka's images have theirs.

Scripts edit Kafka's stock lines with `sed`, so the file must have these lines. But they would override the image's
defaults, and conflict with the user's variables. So only the lines that a script has changed or added count.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from millstream.broker.config.startup_sources import GivenSettings, read_settings
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.files import TextFileError, read_latin_1_file
from millstream.broker.text.properties import parse_properties, read_properties_file

_HEADER = "# Millstream reads this file only if a command names it, and skips the lines that you leave unchanged."
# docker/image/install-links writes this text.
STOCK_FILE = f"""{_HEADER}
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
#listeners=PLAINTEXT://:9092
advertised.listeners=PLAINTEXT://localhost:9092
#advertised.listeners=PLAINTEXT://your.host.name:9092
inter.broker.listener.name=PLAINTEXT
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
"""
# These lines count even unchanged, if other settings rely on Kafka's controller listener.
_CONTROLLER_KEYS = ("listeners", "controller.listener.names")


def read_image_settings(file: str | None, environ: Mapping[str, str], settings: Sequence[str]) -> GivenSettings:
    """Like `read_settings`, but skips the unchanged lines of the image's own file, or of a copy of it."""
    if file is None or (changes := _changes_in(file)) is None:
        return read_settings(file, environ, settings)
    given = read_settings(
        file, environ, settings, lambda path, warnings: parse_properties(changes, origin=path, warnings=warnings)
    )
    if not _relies_on_controller_listener(given.values):
        return given
    in_file = read_properties_file(file)
    return given.with_defaults({key: in_file[key] for key in _CONTROLLER_KEYS if key in in_file})


def own_settings_in(file: str) -> dict[str, str]:
    """The settings of a file, without those of the stock file. Empty if it is missing or unreadable."""
    try:
        settings = read_properties_file(file) if os.path.isfile(file) else {}
    except ConfigError:
        return {}
    stock = parse_properties(STOCK_FILE, origin=file)
    return {key: text.strip() for key, text in settings.items() if stock.get(key) != text.strip()}


def _changes_in(file: str) -> str | None:
    """The text of the file, in which the stock lines are blank. None if it is not the image's file, or unreadable."""
    try:
        # A pipe can be read only once.
        lines = read_latin_1_file(file).split("\n") if os.path.isfile(file) else []
    except (OSError, TextFileError):
        return None
    if _HEADER not in lines:
        return None
    for line in STOCK_FILE.splitlines():
        if line in lines:
            lines[lines.index(line)] = ""  # only the first, because a script may have appended the same line
    return "\n".join(lines)


def _relies_on_controller_listener(values: Mapping[str, str]) -> bool:
    if "controller.listener.names" in values:
        return False
    has_quorum = any(values.get(f"controller.quorum.{name}") for name in ("voters", "bootstrap.servers"))
    return has_quorum or any("CONTROLLER://" in values.get(key, "") for key in ("listeners", "advertised.listeners"))
