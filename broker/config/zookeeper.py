"""Refuses a broker that expects to find other brokers through ZooKeeper.

Millstream never connects to ZooKeeper, so each such broker would begin a cluster of its own, with a part of the
records. A node sees only its own settings, and the split could not be undone. So a broker is refused if it asks for
several replicas, or is not the first of a series. The first one starts, because it is then alone.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from itertools import count

from millstream.broker.config.broker_config import MIN_ISR, BrokerConfig
from millstream.broker.config.listener_security import clients_need_login
from millstream.broker.text.config_errors import ConfigError

ZOOKEEPER_CONNECT = "zookeeper.connect"

_OFFSETS_REPLICAS = "offsets.topic.replication.factor"
_REPLICA_COUNTS = (
    "default.replication.factor",
    _OFFSETS_REPLICAS,
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
    MIN_ISR,
)
# The usual ids of a single broker. 1001 is the first id that Kafka generates.
_FIRST_IDS = (0, 1, 1001)
_NUMBERED_HOST = re.compile(r"(?P<name>[A-Za-z_-]+0*)(?P<number>[0-9])(?P<domain>\..+)?")
_CONTROLLER_PORT = 9193
_VOTER_COUNT = 3


def refuse_missing_brokers(config: BrokerConfig, texts: Mapping[str, str], spelled: Callable[[str], str]) -> None:
    """Raises ConfigError if the node would be alone, but expects other brokers. It says which settings form a cluster.

    `texts` are the configured settings. `spelled` returns the name of a setting as the user must write it."""
    if not texts.get(ZOOKEEPER_CONNECT) or config.controller_quorum_bootstrap_servers or not config.is_broker:
        return
    if len(config.controller_quorum_voters) > 1 or not config.is_controller:
        return
    host = next(each.host for each in config.advertised_listeners if each.name == config.inter_broker_listener_name)
    sign = _sign_of_other_brokers(config, texts, host)
    if not sign:
        return
    if clients_need_login(config.authorizer_class_name, config.listeners):
        how = " in docs/operations/cluster-security.md"
    else:
        how = ":" + "".join(f"\n    {spelled(key)}={value}" for key, value in _cluster_settings(config, host).items())
    raise ConfigError(
        f"{sign} suggests that there are other brokers, but Millstream does not use ZooKeeper: each broker would be a "
        f"separate cluster with its own records. If this is the only broker, remove {spelled(ZOOKEEPER_CONNECT)}. To "
        "form one cluster, start all brokers with empty data directories, the same controller.quorum.voters, and "
        f"settings like those{how}",
        key=ZOOKEEPER_CONNECT,
    )


def _sign_of_other_brokers(config: BrokerConfig, texts: Mapping[str, str], host: str) -> str:
    for key in _REPLICA_COUNTS:
        if key in texts and (replicas := getattr(config, key.replace(".", "_"))) > 1:
            return f"{key}={replicas}"
    if config.node_id not in _FIRST_IDS:
        return f"its id {config.node_id}"
    # Kafka's default is three replicas of the offsets, so the settings of a single broker usually lower it.
    is_set_up_alone = _OFFSETS_REPLICAS in texts
    numbered = _NUMBERED_HOST.fullmatch(host)
    if numbered and (number := int(numbered["number"])) != 1 and (number > 1 or not is_set_up_alone):
        return f"its host name {host}"
    has_id = "node.id" in texts or ("broker.id" in texts and int(texts["broker.id"]) >= 0)
    if "," in texts[ZOOKEEPER_CONNECT] and not has_id and not is_set_up_alone:
        return "an ensemble of ZooKeepers that is to choose its id"
    return ""


def _cluster_settings(config: BrokerConfig, host: str) -> dict[str, str]:
    listeners = [each for each in config.listeners if each.name != "CONTROLLER"]
    port = next(port for port in count(_CONTROLLER_PORT) if all(each.port != port for each in listeners))
    voters = [f"{node_id}@{name}:{port}" for node_id, name in _probable_brokers(config.node_id, host).items()]
    return {
        "node.id": str(config.node_id),
        "controller.quorum.voters": ",".join(voters),
        "controller.listener.names": "CONTROLLER",
        "listeners": ",".join([*map(str, listeners), f"CONTROLLER://:{port}"]),
    }


def _probable_brokers(node_id: int, host: str) -> dict[int, str]:
    """The hosts of the brokers by id. They are placeholders unless the name of this host ends with a number."""
    numbered = _NUMBERED_HOST.fullmatch(host)
    if numbered is None or int(numbered["number"]) > node_id + 1:
        first = max(min(node_id, 1), node_id - _VOTER_COUNT + 1)
        return {each: f"HOST-OF-BROKER-{each}" for each in range(first, first + _VOTER_COUNT)}
    own = int(numbered["number"])
    first = min(own, 1)
    numbers = range(first, max(first + _VOTER_COUNT, own + 1))
    return {node_id - own + each: f"{numbered['name']}{each}{numbered['domain'] or ''}" for each in numbers}
