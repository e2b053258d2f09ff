"""No request silently loses the state in an internal topic."""

import pytest
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient
from support.thread_node import ThreadNode, controller_and_brokers
from support.waiting import wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.reassignments import reassign, reassignments
from millstream.broker.client.records import delete_records
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.client.topics import add_partitions
from millstream.broker.client.transactions import describe_transaction
from millstream.broker.metadata import CONSUMER_OFFSETS, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE
from millstream.broker.text.state_topics import settings_warning
from millstream.broker.tools.cli.app import run
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.configs import AlterConfigsRequest, AlterConfigsResponse, ReplaceConfigsResource
from millstream.protocol.messages.topics import CreatePartitionsRequest, CreatePartitionsTopic

SAFE = {
    CONSUMER_OFFSETS: {"cleanup.policy": "compact"},
    TRANSACTION_STATE: {"cleanup.policy": "compact"},
    SHARE_GROUP_STATE: {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"},
}
SCHEMA = {"subject": "orders-value", "schema": '"string"'}
ORDERS = ("orders", 0)


def store_state(node):
    commit_offsets(node.client, "billing", {ORDERS: 1})
    set_start_offsets(node.client, "workers", {ORDERS: 1})
    node.commit("orders", node.begin("orders", "c"))


def assert_state_is_kept(node):
    assert committed_offsets(node.client, "billing") == {ORDERS: 1}
    assert share_offsets(node.client, "workers")[ORDERS].start == 1
    assert describe_transaction(node.client, "orders").state.transaction_state.endswith("Commit")


def grow(node, *names, count=9, timeout_ms=30_000):
    topics = [CreatePartitionsTopic(name=name, count=count, assignments=None) for name in names]
    with RawClient(node.bootstrap) as client:
        results = client.call(CreatePartitionsRequest(topics=topics, timeout_ms=timeout_ms), version=3).results
    return {each.name: each.error_code for each in results}


def with_registry(directory):
    admin, registry = map(str, free_ports(2))
    return ThreadNode(
        directory, {"admin.port": admin, "schema.registry.enable": "true", "schema.registry.port": registry}
    )


def console_of(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture(scope="module")
def used(tmp_path_factory):
    with with_registry(tmp_path_factory.mktemp("node")) as node:
        node.create("orders", "ab")
        node.create(SCHEMAS, configs={"cleanup.policy": "compact,delete", "retention.ms": "-1"})
        console_of(node).change("/schemas", **SCHEMA)
        store_state(node)
        yield node


@pytest.fixture
def new(tmp_path):
    with ThreadNode(tmp_path) as node:
        node.create("orders", "ab")
        yield node


@pytest.fixture
def said(capfd):
    def call(node, line, status=0):
        capfd.readouterr()
        assert run([*line.split(), "-b", node.bootstrap]) == status
        return capfd.readouterr().err

    return call


def test_used_topics_get_no_partitions_but_others_of_the_request_do(used, said):
    assert grow(used, *SAFE, SCHEMAS, "orders") == {
        **dict.fromkeys([*SAFE, SCHEMAS], ErrorCode.POLICY_VIOLATION),
        "orders": ErrorCode.NONE,
    }
    assert grow(used, CONSUMER_OFFSETS, count=1) == {CONSUMER_OFFSETS: ErrorCode.INVALID_PARTITIONS}
    assert "would lose the committed offsets" in said(used, f"topics alter {CONSUMER_OFFSETS} -p 60", status=1)
    assert_state_is_kept(used)


@pytest.mark.parametrize("name", SAFE)
def test_clients_neither_write_nor_delete_records(used, name):
    with pytest.raises(KafkaError) as written:
        used.write(name, "x")
    _, [deleted] = delete_records(used.client, {(name, 0): -1})

    assert written.value.code is deleted.code is ErrorCode.INVALID_TOPIC_EXCEPTION


@pytest.mark.parametrize(
    ("name", "setting"),
    [
        (CONSUMER_OFFSETS, "cleanup.policy=delete"),
        (TRANSACTION_STATE, "cleanup.policy=compact,delete"),
        (SHARE_GROUP_STATE, "cleanup.policy=compact"),
        (SHARE_GROUP_STATE, "retention.bytes=1000000"),
        (SCHEMAS, "retention.ms=86400000"),
    ],
)
def test_setting_that_loses_state_gets_a_warning_with_a_remedy(used, said, caplog, name, setting):
    warning = said(used, f"configs alter topic {name} --set {setting}")

    assert f"of {name} will lose" in warning
    wait_until(lambda: f"of {name} will lose" in caplog.text)
    key, value = setting.split("=")
    assert f"of {name} will lose" in console_of(used).warnings(f"/topics/{name}/settings", name=key, value=value)
    assert "Warning" not in said(used, warning.split("`")[1].removeprefix("millstream "))
    assert not console_of(used).warnings(f"/topics/{name}/settings", name="segment.ms", value=10**9)


def test_tiered_storage_is_reported_to_have_no_effect():
    assert "no effect" in settings_warning(SHARE_GROUP_STATE, {"remote.storage.enable": "true"})
    assert not settings_warning(SCHEMAS, {"remote.storage.enable": "true"})


@pytest.mark.parametrize("name", SAFE)
def test_settings_that_are_reset_keep_the_state(used, said, name):
    everything = ReplaceConfigsResource(resource_type=ResourceType.TOPIC, resource_name=name, configs=[])

    used.client.send_to_any(AlterConfigsRequest(resources=[everything]), AlterConfigsResponse)
    said(used, f"configs alter topic {name} --delete cleanup.policy")

    assert used.services.metadata.image.topic_configs(name) == SAFE[name]


def test_topics_can_be_prepared_before_their_first_use(new, said, caplog):
    own = {"compression.type": "zstd", "message.timestamp.type": "LogAppendTime"}
    for name, safe in SAFE.items():
        new.create(name, configs=own)
        add_partitions(new.client, name, 3)
        assert new.services.metadata.image.topic_configs(name) == safe | own
    store_state(new)

    new.stop()
    new.start()

    assert_state_is_kept(new)
    assert "an internal topic" not in caplog.text


def test_topic_that_is_created_with_retention_gets_a_warning_at_every_start(new, said, caplog):
    assert "will lose" in said(new, f"topics create {CONSUMER_OFFSETS} -c cleanup.policy=delete")
    new.stop()
    caplog.clear()

    new.start()

    assert "will lose the committed offsets" in caplog.text


def test_setup_file_with_retention_gets_a_warning(new, said, tmp_path):
    file = tmp_path / "setup.yaml"
    file.write_text(f"topics: {{{CONSUMER_OFFSETS}: {{settings: {{cleanup.policy: delete}}}}, other: {{}}}}")

    assert said(new, f"apply {file}").count("will lose") == 1


def test_unused_schemas_topic_can_be_changed_with_warnings(tmp_path, said, caplog):
    with with_registry(tmp_path) as node:
        console, path = console_of(node), f"/topics/{SCHEMAS}"

        assert "will lose" in console.warnings("/topics", name=SCHEMAS)
        assert "deletes old schemas" in console.refusal("/schemas", SCHEMA)[1]
        assert "several partitions" in said(node, f"topics alter {SCHEMAS} -p 2")
        assert "several partitions" in console.warnings(f"{path}/partitions", partitions=3)
        assert "several partitions" in console.refusal("/schemas", SCHEMA)[1]
        assert "several partitions" in caplog.text
        assert "also deleted the registered schemas" in console.warnings(f"{path}/delete", confirm=SCHEMAS)
        assert not console.warnings("/schemas", **SCHEMA)
        assert "will lose" in said(node, f"configs alter topic {SCHEMAS} --delete cleanup.policy")


def test_schemas_are_deleted_with_a_warning_if_their_policy_allows_it(tmp_path, said, caplog):
    with with_registry(tmp_path) as node:
        console = console_of(node)
        for subject in "ab":
            console.change("/schemas", **SCHEMA | {"subject": subject})
        with pytest.raises(KafkaError, match="INVALID_TOPIC"):
            node.write(SCHEMAS, "x")
        assert delete_records(node.client, {(SCHEMAS, 0): 1})[1][0].code is ErrorCode.POLICY_VIOLATION
        said(node, f"configs alter topic {SCHEMAS} --append cleanup.policy=delete")
        assert "loses their schemas" not in caplog.text

        shown = console.warnings(f"/topics/{SCHEMAS}/deletion", offsets='{"0": 1}', confirm=SCHEMAS)
        printed = said(node, f"topics empty {SCHEMAS} --yes")

        assert all("loses their schemas" in each for each in (shown, printed, caplog.text))
        assert node.start_offset(SCHEMAS) == node.end_offset(SCHEMAS)


@pytest.mark.parametrize("name", [SCHEMAS, "__mirror_late_records"])
def test_topic_without_a_coordinator_is_an_ordinary_one(new, caplog, name):
    new.create(name, "ab")
    new.delete_before(name, 1)
    assert grow(new, name) == {name: ErrorCode.NONE}
    assert "an internal topic" not in caplog.text


def test_deletion_gets_a_warning_and_coordinators_begin_again(new, said, caplog):
    store_state(new)

    for name, others in {SHARE_GROUP_STATE: "", TRANSACTION_STATE: "", CONSUMER_OFFSETS: SHARE_GROUP_STATE}.items():
        assert f"deleting {name} has also deleted" in said(new, f"topics delete {name} {others} --yes")
        store_state(new)
        assert_state_is_kept(new)
        assert f"deleting {name}" in caplog.text


@pytest.mark.exhaustive
def test_state_on_another_broker_is_protected_and_survives_a_reassignment(tmp_path):
    controller, asked, other = controller_and_brokers(tmp_path)
    admin, *ports = map(str, free_ports(3))
    asked.settings["admin.port"] = admin
    for node, port in zip((asked, other), ports, strict=True):
        node.settings |= {"schema.registry.enable": "true", "schema.registry.port": port}
    names, console = [*SAFE, SCHEMAS], console_of(asked)
    with controller, asked:
        with other:
            asked.create("orders", "ab", assignment=[[2]])
            for name in SAFE:
                asked.create(name, assignment=[[3]])
            wait_until(lambda: grow(asked, CONSUMER_OFFSETS, count=2) == {CONSUMER_OFFSETS: ErrorCode.NONE})
            store_state(asked)
            console.change("/schemas", **SCHEMA)
            partitions = [(name, index) for name in names for index in asked.client.partitions(name)]
            for replicas in ([2], [3]):
                move(asked, partitions, replicas)
                assert_state_is_kept(asked)
                assert SCHEMA["subject"] in console.page("/schemas")
            assert grow(asked, *names) == dict.fromkeys(names, ErrorCode.POLICY_VIOLATION)
            assert grow(controller, CONSUMER_OFFSETS, timeout_ms=500) == {CONSUMER_OFFSETS: ErrorCode.POLICY_VIOLATION}

        assert grow(asked, CONSUMER_OFFSETS, timeout_ms=500) == {CONSUMER_OFFSETS: ErrorCode.POLICY_VIOLATION}


def move(node, partitions, replicas):
    reassign(node.client, dict.fromkeys(partitions, replicas))
    wait_until(lambda: not reassignments(node.client))
