"""What the tests of a program ask of their local cluster. Each request and each answer is a line of JSON.

    {"command": "start", "nodes": [1, 2, 3]}      also stop, kill, pause and resume
    {"command": "configure", "settings": {}}      restarts the nodes, if they have other settings
    {"command": "describe"}                       changes nothing

The answer describes the cluster, or has `error` with the reason.
"""

from __future__ import annotations

import signal
from collections.abc import Mapping
from typing import Any

from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError
from millstream.broker.tools.cli.local_cluster import LocalCluster
from millstream.broker.tools.cli.settings_for_tests import settings_for_tests


def answer_request(cluster: LocalCluster, request: Mapping[str, Any], fixed: Mapping[str, str]) -> dict[str, Any]:
    """`fixed` are the settings that the cluster was started with. They overrule those of the request."""
    nodes, settings = request.get("nodes", []), request.get("settings", {})
    try:
        match request.get("command"):
            case "start":
                cluster.start(nodes)
            case "stop":
                cluster.stop(nodes)
            case "kill":
                cluster.stop(nodes, signal.SIGKILL)
            case "pause":
                for node_id in nodes:
                    cluster.pause(node_id)
            case "resume":
                for node_id in nodes:
                    cluster.resume(node_id)
            case "configure":
                cluster.change_settings({**settings_for_tests(cluster.directory), **settings, **fixed})
            case "describe":
                pass
            case other:
                raise ClientError(f"unknown command {other!r}")
    except (ClientError, ConfigError) as error:
        return {"error": str(error)}
    return {
        "bootstrap": cluster.bootstrap,
        "schema_registry": cluster.schema_registry,
        "nodes": cluster.node_ids,
        "serving": list(filter(cluster.is_serving, cluster.node_ids)),
        "overruled": [key for key, value in settings.items() if fixed.get(key, value) != value],
    }
