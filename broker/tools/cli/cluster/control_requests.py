"""What the tests of a program ask of their local cluster. Each request and each answer is a line of JSON.

    {"command": "start", "nodes": [1, 2, 3]}              also stop, kill, pause and resume
    {"command": "configure", "settings": {}, "pid": 7}    restarts the serving nodes, if they have other settings
    {"command": "release", "pid": 7}                      undoes `configure`, unless other processes still need it
    {"command": "reset", "keep_topics": false}            pytest adds `setup_file`, `timeout_s` and its `pid`
    {"command": "describe"}                               changes nothing

The answer describes the cluster, or has `error` with the reason.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import Any

from millstream.broker.client.errors import ClientError
from millstream.broker.text.config_errors import ConfigError
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.broker.tools.cli.settings_for_tests import CONTROL_DIRECTORY, settings_for_tests

# What tests and people can do to nodes, and the words that report the result for one node.
NODE_COMMANDS: Mapping[str, tuple[Callable[[LocalCluster, list[int]], None], str]] = {
    "kill": (LocalCluster.kill, "was killed"),
    "stop": (LocalCluster.stop, "has stopped"),
    "start": (LocalCluster.start, "is ready"),
    "pause": (LocalCluster.pause, "is paused"),
    "resume": (LocalCluster.resume, "is running again"),
}


class ClusterRequests:
    """Answers the requests. `fixed` are the settings that the cluster was started with, and overrule all others."""

    def __init__(self, cluster: LocalCluster, fixed: Mapping[str, str]) -> None:
        self._cluster = cluster
        self._fixed = fixed
        # The address in the environment of the tests. `configure` with `listeners` changes the present one.
        self._first_bootstrap = cluster.bootstrap
        # The processes between `configure` and `release`, such as the workers of pytest-xdist.
        self._user_pids: set[int] = set()

    def answer(self, request: Mapping[str, Any]) -> dict[str, Any]:
        cluster, settings = self._cluster, request.get("settings", {})
        try:
            self._carry_out(request)
        except (ClientError, ConfigError) as error:
            return {"error": str(error)}
        return {
            "bootstrap": cluster.bootstrap,
            "first_bootstrap": self._first_bootstrap,
            "needs_other_login": cluster.needs_other_login,
            "schema_registry": cluster.schema_registry,
            "nodes": cluster.node_ids,
            **_logins_of(cluster),
            "serving": list(filter(cluster.is_serving, cluster.node_ids)),
            "outdated": cluster.outdated_nodes(),
            "overruled": [key for key, value in settings.items() if self._fixed.get(key, value) != value],
        }

    def _carry_out(self, request: Mapping[str, Any]) -> None:
        match request.get("command"):
            case str(name) if name in NODE_COMMANDS:
                action, _ = NODE_COMMANDS[name]
                action(self._cluster, request.get("nodes", []))
            case "configure":
                self._configure(request.get("settings", {}))
                self._user_pids.add(request["pid"])
            case "release":
                self._user_pids = {pid for pid in self._user_pids if pid != request.get("pid") and _is_alive(pid)}
                if not self._user_pids:
                    self._configure({})
            case "reset":
                self._reset(request)
            case "describe":
                pass
            case other:
                raise ClientError(f"unknown command {other!r}")

    def _reset(self, request: Mapping[str, Any]) -> None:
        from millstream.broker.extensions.faults.rules import RULES_DIRECTORY, FaultRules, ResetOptions, address_file
        from millstream.broker.tools.cli.cluster.resetting import reset_nodes

        if found := self._cluster.found_data:
            raise ClientError(
                f"the cluster is not reset, because {found[0]} had data before `millstream cluster run` used it: "
                "remove the setting log.dirs, or name an empty directory"
            )
        if "pid" in request and any(map(_is_alive, self._user_pids - {request["pid"]})):
            raise ClientError("the cluster is not reset, because another run of pytest uses it at the same time")
        control = self._cluster.directory / CONTROL_DIRECTORY
        FaultRules(control / RULES_DIRECTORY).clear()
        self._cluster.run_all()
        chosen = {key: request[key] for key in ("keep_topics", "setup_file", "timeout_s") if key in request}
        if (security := self._cluster.security) is not None:
            chosen |= {"passwords": security.passwords, "mechanism": security.librdkafka_settings["sasl.mechanism"]}
        addresses = [(control / address_file(each)).read_text() for each in self._cluster.node_ids]
        reset_nodes(control, ResetOptions(addresses=addresses, **chosen))

    def _configure(self, settings: Mapping[str, str]) -> None:
        self._cluster.change_settings({**settings_for_tests(self._cluster.directory), **settings, **self._fixed})


def _logins_of(cluster: LocalCluster) -> dict[str, object]:
    """What the test must know about a secure cluster."""
    if (security := cluster.security) is None:
        return {}
    return {
        "login": security.librdkafka_settings,
        "command_config": str(security.client_settings),
        "passwords": security.passwords,
    }


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True
