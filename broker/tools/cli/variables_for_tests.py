"""The environment variables with which `cluster run` and the pytest plugin lead all commands to a test's cluster.

The shell may name a real cluster, its login and its registry, and the defaults of the commands name the usual ports of
this machine. A test must reach none of them.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING

from millstream.broker.tools.cli.settings_for_tests import CONTROL_DIRECTORY, USERS_DIRECTORY

if TYPE_CHECKING:
    from pathlib import Path

# The address of the nodes, if they were started for tests. Commands then use no default port.
TEST_CLUSTER_VARIABLE = "MILLSTREAM_TEST_CLUSTER"
CONTROL_VARIABLE = "MILLSTREAM_CONTROL"
COMMAND_CONFIG_VARIABLE = "MILLSTREAM_COMMAND_CONFIG"
USERS_VARIABLE = "MILLSTREAM_USERS"
# The registry for the tested program. No command reads this variable, because a suite may set it to a real registry.
REGISTRY_VARIABLE = "SCHEMA_REGISTRY_URL"
# The registry for commands, with the login that it needs.
TEST_REGISTRY_VARIABLE = "MILLSTREAM_TEST_REGISTRY"


def environment_of_test(
    outer: Mapping[str, str],
    *,
    bootstrap: str,
    registry: str,
    command_config: str | None,
    directory: Path | None,
    login: str = "",
) -> dict[str, str]:
    """The environment `outer`, changed for a test's cluster.

    `registry` and `command_config` are empty if the cluster has none. `command_config` is None if only the user knows
    the login. `directory` is that of the cluster, or None if its nodes were not started for tests.
    `login` is that for the registry, if it needs one."""
    environment = {**outer, "KAFKA_BOOTSTRAP_SERVERS": bootstrap}
    own_registry = with_login(registry, login)
    # A value in these changes what commands do, or overrules the variables that tests set. So an unset one becomes
    # empty, which commands ignore, and which a `.env` file that is loaded later does not replace.
    for name, address in (("MILLSTREAM_BOOTSTRAP_SERVERS", bootstrap), ("MILLSTREAM_SCHEMA_REGISTRY", own_registry)):
        environment[name] = address if outer.get(name) else ""
    users = str(directory / USERS_DIRECTORY) if directory and command_config else ""
    optional = {
        REGISTRY_VARIABLE: registry,
        COMMAND_CONFIG_VARIABLE: command_config,
        USERS_VARIABLE: users,
        TEST_REGISTRY_VARIABLE: own_registry,
    }
    for name, value in optional.items():
        if value:
            environment[name] = value
        elif value is not None:
            environment.pop(name, None)
    if directory is not None:
        environment.pop("KAFKA_ADMIN_PORT", None)
        environment[TEST_CLUSTER_VARIABLE] = bootstrap
        environment[CONTROL_VARIABLE] = (directory / CONTROL_DIRECTORY / "node-1").read_text()
        environment["MILLSTREAM_CLUSTER"] = str(directory)
    return environment


def registry_login(client_settings: Mapping[str, str]) -> str:
    """USER:PASSWORD from librdkafka's settings. Empty if they have no login."""
    return ":".join(client_settings[key] for key in ("sasl.username", "sasl.password") if key in client_settings)


def with_login(registry: str, login: str) -> str:
    """The URLs of `registry` with `login`, unless they have their own."""
    return registry.replace("://", f"://{login}@") if login and "@" not in registry else registry


def health_address_of_test() -> tuple[str, int] | None:
    """Where `millstream health` asks inside a test. None outside, or if the test has chosen an admin port itself."""
    if not os.environ.get(TEST_CLUSTER_VARIABLE) or os.environ.get("KAFKA_ADMIN_PORT"):
        return None
    host, _, port = os.environ.get(CONTROL_VARIABLE, "").rpartition(":")
    return host, int(port) if port.isdecimal() else 0
