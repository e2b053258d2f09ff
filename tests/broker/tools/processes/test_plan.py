"""The settings of each process of `serve --processes N`."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.tools.processes.plan import ProcessPlan, former_processes, plan_processes, process_count

CONTROLLER_PORT = 40_000


def plans_of(settings: dict[str, str], count: int = 3, former: tuple[int, ...] = ()) -> list[ProcessPlan]:
    config = BrokerConfig.from_properties({"processes": str(count), **settings})
    return plan_processes(config, count, former=former, controller_port=CONTROLLER_PORT)


def configs_of(settings: dict[str, str], count: int = 3) -> list[BrokerConfig]:
    return [BrokerConfig.from_properties(plan.settings) for plan in plans_of(settings, count)]


def bound(config: BrokerConfig) -> list[str]:
    return [str(each) for each in config.listeners]


def advertised(config: BrokerConfig) -> list[str]:
    return [str(each) for each in config.advertised_listeners if each.name != "PROCESSES"]


def test_the_first_process_is_the_node_of_the_configuration_and_the_others_follow() -> None:
    configs = configs_of({"node.id": "7", "log.dirs": "d", "num.partitions": "5"})

    assert [config.node_id for config in configs] == [7, 1007, 2007]
    assert [config.data_directory for config in configs] == ["d", "d/processes/1", "d/processes/2"]
    assert [config.is_controller for config in configs] == [True, False, False]
    assert [bound(config)[0] for config in configs] == [f"PLAINTEXT://127.0.0.1:{port}" for port in (9092, 9093, 9094)]
    assert {config.num_partitions for config in configs} == {5}
    assert {config.processes for config in configs} == {"1"}
    assert {config.default_replication_factor for config in configs} == {1}
    assert {config.broker_machine for config in configs} == {"node-7"}


def test_processes_of_a_single_machine_use_loopback_between_them_whatever_they_advertise() -> None:
    configs = configs_of({"listeners": "A://:9092", "advertised.listeners": "A://outside:19092"} | protocols("A"))

    for config in configs:
        assert config.inter_broker_listener_name == "PROCESSES"
        assert bound(config)[-1] == "PROCESSES://127.0.0.1:0"
    assert [advertised(config) for config in configs] == [[f"A://outside:{port}"] for port in (19092, 19093, 19094)]
    assert bound(configs[0]) == ["A://:9092", "PROCESSES://127.0.0.1:0"]
    assert str(configs[0].controller_listeners[0]) == f"PROCESSES_CONTROLLER://127.0.0.1:{CONTROLLER_PORT}"
    assert str(configs[1].controller_quorum_bootstrap_servers[0]) == f"127.0.0.1:{CONTROLLER_PORT}"


def protocols(*names: str) -> dict[str, str]:
    return {"listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in names)}


def test_a_listener_can_be_named_once_for_each_process() -> None:
    settings = {
        "listeners": "A://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093,A://0.0.0.0:9094,B://:8000,A://0.0.0.0:9095",
        "advertised.listeners": "A://a.example:1,A://b.example:2,A://c.example:3,B://x.example:80",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": "1@here:9093,2@there:9093",
    }
    configs = configs_of(settings | protocols("A", "B"))

    assert [bound(config) for config in configs] == [
        ["A://0.0.0.0:9092", "B://:8000"],
        ["A://0.0.0.0:9094", "B://:8001"],
        ["A://0.0.0.0:9095", "B://:8002"],
    ]
    assert [advertised(config) for config in configs] == [
        ["A://a.example:1", "B://x.example:80"],
        ["A://b.example:2", "B://x.example:81"],
        ["A://c.example:3", "B://x.example:82"],
    ]
    with pytest.raises(ConfigError, match="listeners has 3 addresses for A, but none for process 3"):
        plans_of(settings | protocols("A", "B"), count=4)


@pytest.mark.parametrize(
    ("other", "named"),
    [
        ({"admin.port": "9093"}, "admin.port=9093"),
        ({"schema.registry.enable": "true", "schema.registry.port": "9094"}, "schema.registry.port=9094"),
        ({"listeners": "A://:9092,B://:9093", **protocols("A", "B")}, "B://:9093"),
        (
            {"listeners": "PLAINTEXT://:9092,CONTROLLER://:9094", "controller.listener.names": "CONTROLLER"},
            "CONTROLLER://:9094",
        ),
    ],
)
def test_a_port_that_two_listeners_need_is_refused_with_both_names(other: dict[str, str], named: str) -> None:
    with pytest.raises(ConfigError) as error:
        plans_of(other)
    assert f"which {named} has" in str(error.value)


def test_a_process_that_leaves_uses_another_port_if_its_own_is_taken() -> None:
    *_, leaving = plans_of({"admin.port": "9095"}, count=2, former=(3,))
    assert leaving.is_leaving
    assert BrokerConfig.from_properties(leaving.settings).listeners[0].port == 0


def test_processes_of_a_cluster_join_the_configured_controllers_with_the_configured_listeners() -> None:
    settings = {
        "node.id": "2",
        "listeners": "PLAINTEXT://:9092,CONTROLLER://:8093",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": "1@one:8093,2@two:8093",
    }
    first, second = configs_of(settings, count=2)

    assert [bound(first), bound(second)] == [["PLAINTEXT://:9092"], ["PLAINTEXT://:9093"]]
    assert first.is_controller
    assert not second.is_controller
    assert [str(voter) for voter in second.controller_quorum_voters] == ["1@one:8093", "2@two:8093"]
    taken = settings | {"controller.quorum.voters": "2@two:8093,1002@three:8093"}
    with pytest.raises(ConfigError, match=r"node ids 2, 1002, but 1002 is in controller\.quorum\.voters"):
        plans_of(taken, count=2)


def test_a_single_controller_with_a_listener_is_found_there() -> None:
    settings = {"listeners": "PLAINTEXT://:9092,CONTROLLER://127.0.0.1:8093", "controller.listener.names": "CONTROLLER"}
    _, second = configs_of(settings, count=2)
    assert [str(each) for each in second.controller_quorum_bootstrap_servers] == ["127.0.0.1:8093"]


def test_if_clients_log_in_so_do_the_processes_with_a_password_of_this_start() -> None:
    settings = {
        "listeners": "SASL_PLAINTEXT://:9092",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    plan, again = plans_of(settings)[1], plans_of(settings)[1]
    config = BrokerConfig.from_properties(plan.settings)

    assert (
        config.security_protocols["PROCESSES"] == config.security_protocols["PROCESSES_CONTROLLER"] == "SASL_PLAINTEXT"
    )
    login = config.security_of("PROCESSES").login_modules["PLAIN"].login
    assert login is not None
    assert config.super_users == f"User:admin;User:{login[0]}"
    assert login[1] not in repr(plan)
    assert login[1] not in str(again.settings)


def test_people_use_only_the_http_servers_of_the_first_process() -> None:
    settings = {"admin.port": "9644", "admin.host": "0.0.0.0", "schema.registry.enable": "true"}
    first, second = configs_of(settings, count=2)
    assert (first.admin_host, first.admin_port, first.schema_registry_port) == ("0.0.0.0", 9644, 8081)
    assert (second.admin_host, second.admin_port, second.schema_registry_port) == ("127.0.0.1", 0, 0)


def test_a_controller_alone_has_one_process() -> None:
    settings = {"process.roles": "controller", "listeners": "C://:9093", "controller.listener.names": "C"}
    with pytest.raises(ConfigError, match=r"needs process\.roles with broker"):
        plans_of(settings)


def test_the_number_of_processes_is_fixed_or_that_of_the_cores() -> None:
    assert process_count(BrokerConfig.from_properties({"processes": "5"})) == 5
    assert 1 <= process_count(BrokerConfig.from_properties({"processes": "auto"})) <= (os.cpu_count() or 1)
    with pytest.raises(ConfigError, match="processes=0 is not valid"):
        BrokerConfig.from_properties({"processes": "0"})


def test_former_processes_are_those_with_a_directory(tmp_path: Path) -> None:
    config = BrokerConfig.from_properties({"log.dirs": str(tmp_path)})
    assert former_processes(config) == []
    for name in ("2", "1", "10", "3-removed", "spread-over"):
        (tmp_path / "processes" / name).mkdir(parents=True)
    (tmp_path / "processes/2/.lock").touch()
    (tmp_path / "processes/2026/notes").mkdir(parents=True)
    (tmp_path / "processes/7").touch()
    assert former_processes(config) == [1, 2, 10]
