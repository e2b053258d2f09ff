"""Describes a node for its announcement (announcement.py), and compares its settings with those that a caller wants."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from millstream.broker.config import BrokerConfig, ConfigError, is_secret
from millstream.broker.config.broker_config import DESCRIBED_DEFINITIONS
from millstream.broker.config.definition import render
from millstream.broker.config.node_settings import BETWEEN_PROCESSES, SETUP_FILE
from millstream.broker.tools.cli.announcement import RunningNode
from millstream.broker.tools.cli.cluster.local_listeners import bootstrap_listener
from millstream.protocol.config_numbers import ConfigSource

# As for the SCRAM credentials in the same data directory.
DIGEST_ITERATIONS = 4096
SALT_BYTES = 16


def describe_node(
    config: BrokerConfig,
    addresses: Sequence[str],
    *,
    console: str,
    registry: str,
    given: Mapping[str, str] | None = None,
) -> RunningNode:
    """Describe a broker. `addresses` begin with its advertised listeners, in the order of `config`.

    `given` are the settings as the user has written them, if they differ from the static ones of `config`."""
    names = dict.fromkeys(listener.name for listener in config.advertised_listeners)
    by_listener = dict(zip([name for name in names if name != BETWEEN_PROCESSES], addresses, strict=False))
    listener = bootstrap_listener(config, node_count=1, protocol="PLAINTEXT", port=0)
    salt = os.urandom(SALT_BYTES).hex()
    settings = config.layers[ConfigSource.STATIC_BROKER] if given is None else given
    return RunningNode(
        bootstrap=by_listener.get(listener.name, ",".join(addresses)),
        needs_login=listener.security_protocol != "PLAINTEXT",
        console=console,
        schema_registry=registry,
        settings={key: _announced_value(key, text, salt) for key, text in settings.items()},
        salt=salt,
    )


def difference(running: RunningNode, key: str, text: str) -> str:
    """How the node's value of a setting differs from `text`. Empty if it does not."""
    present = running.settings.get(key)
    default = DESCRIBED_DEFINITIONS[key].default if key in DESCRIBED_DEFINITIONS else None
    if present is None and default is not None:
        present = _announced_value(key, default, running.salt)
    wanted = _announced_value(key, text, running.salt)
    if present == wanted:
        return ""
    if present is None:
        return f"{key} is not set"
    if _may_be_secret(key):
        return f"{key} has another value"
    return f"{key} is {present or 'empty'}, and not {wanted or 'empty'}"


def _announced_value(key: str, text: str, salt: str) -> str:
    """The value of a setting in a form that can be compared. It is a digest if the value may be a secret."""
    if _may_be_secret(key):
        import hashlib

        secret = text.strip().encode(errors="surrogateescape")
        return hashlib.pbkdf2_hmac("sha256", secret, bytes.fromhex(salt), DIGEST_ITERATIONS).hex()
    if key == SETUP_FILE and text:
        return os.path.realpath(text)
    try:
        return render(DESCRIBED_DEFINITIONS[key].read(text)) or ""
    except ConfigError:
        return text


def _may_be_secret(key: str) -> bool:
    """Settings without a definition count too, such as those of an object store."""
    return is_secret(key) or key not in DESCRIBED_DEFINITIONS or DESCRIBED_DEFINITIONS[key].sensitive
