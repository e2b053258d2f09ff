"""A case for each plan of `broker/operations/`, as each front end expresses it."""

from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass, field

import msgspec

from millstream.broker.client.comparing import Log
from millstream.broker.client.mirrors import Outcome, describe_mirror, send_command
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.quorum import describe_quorum
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.sites import SENDER_KEY, SITE_TOPIC, Sender
from millstream.broker.client.transactions import open_transactions
from millstream.broker.client.users import Credential, alter_user, describe_users
from millstream.broker.metadata.features import finalized
from millstream.broker.operations.plan import Consent
from millstream.broker.operations.voters import plan_addition
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.mirror_commands import CreateMirror
from support.failed_jobs import fail_jobs
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode, controller_and_brokers
from support.waiting import wait_until

NONE, QUESTION, ACCEPTANCE = Consent


@dataclass
class Case:
    """A change of the topic, group, user or subject NAME, as each front end expresses it.

    `sentence` is its loss. `file_consent` is what a set-up file needs, and `file_option` gives that. OTHER is the
    address of another cluster. A case with a `cluster` gets its own nodes. `dry_run` is the command for a dry run, if
    that is not `--dry-run`. A command whose `option` is not `--yes` never asks."""

    prepare: Callable
    is_applied: Callable
    consent: Consent
    sentence: str
    command: str
    path: str = ""
    form: dict = field(default_factory=dict)
    file: str = ""
    file_consent: Consent = QUESTION
    file_option: str = ""
    cluster: Callable | None = None
    dry_run: str = ""
    option: str = "--yes"


@contextmanager
def two_nodes(directory, roles="broker"):
    """The only voter. Its `second` node is not started."""
    admin_port, port, second_port = free_ports(3)
    quorum = {"controller.quorum.voters": f"1@127.0.0.1:{port}", "controller.listener.names": "CONTROLLER"}
    first = ThreadNode(directory / "first", quorum | {"admin.port": str(admin_port)})
    first.settings["listeners"] += f",CONTROLLER://127.0.0.1:{port}"
    first.second = ThreadNode(directory / "second", quorum | {"node.id": "2", "process.roles": roles})
    if "controller" in roles:
        first.second.settings["listeners"] += f",CONTROLLER://127.0.0.1:{second_port}"
        del first.second.settings["controller.quorum.voters"]
        first.second.settings["controller.quorum.bootstrap.servers"] = f"127.0.0.1:{port}"
    with first:
        yield first


@contextmanager
def with_observer(directory):
    with two_nodes(directory, "broker,controller") as first, first.second:
        wait_until(lambda: describe_quorum(first.client).state.observers)
        yield first


@contextmanager
def two_brokers(directory):
    """Broker 2, beside a separate controller and the `second` broker 3, which is not started."""
    controller, first, second = controller_and_brokers(directory)
    first.second = second
    with controller, first:
        yield first


def with_replicas(*replicas):
    def prepare(node, name):
        with node.second:
            wait_until(lambda: node.client.brokers() == [1, 2])
            node.create(name, "a", assignment=[list(replicas)])
        wait_until(lambda: node.client.brokers() == [1])

    return prepare


def without_leader(node, name):
    with node.second:
        wait_until(lambda: node.client.brokers() == [2, 3])
        node.create(name, "a", assignment=[[3, 2]])
        node.stop()
        wait_until(lambda: list(image(node.second).partition(name, 0).isr) == [3])
        node.second.write(name, "b")
    node.start()
    wait_until(lambda: image(node).partition(name, 0).leader < 0)


def with_second_voter(node, name):
    plan_addition(node.client, 2).apply(node.client)
    wait_until(lambda: voters(node) == [1, 2])


def with_damage(node, name):
    node.create(name, "abc")
    node.stop()
    [segment] = node.data.glob(f"{name}-0/*.log")
    data = segment.read_bytes()
    position = len(data) * 2 // 3 - 2  # the value of the second batch
    segment.write_bytes(data[:position] + b"?" + data[position + 1 :])
    node.start()


def with_failed_job(node, name):
    node.create(name, "a")
    fail_jobs(node, name, [(name, 0)])


def with_source(node, name):
    node.other.create(name, "a")


def with_mirror(node, name, direction="in"):
    settings = {"bootstrap.servers": node.other.bootstrap, "topics.include": name, "mirror.direction": direction}
    send_command(
        node.client, CreateMirror(name, settings | {"groups.include": name, "schema.registry.url": ""}), Outcome
    )


def with_copy(node, name):
    with_source(node, name)
    with_mirror(node, name)
    wait_until(lambda: [(each.state, each.end_offset) for each in mirrored(node, name)] == [("MIRRORING", 1)])


def with_copy_elsewhere(node, name):
    """The other cluster has taken over a topic of `node`."""
    node.create(name, "a")
    copy = ["mirrors", "create", name, "--from", node.bootstrap, "--topics", name, "--once", "--schema-registry", ""]
    assert not run([*copy, "-b", node.other.bootstrap])


def with_uncopied_record(node, name):
    with_copy_elsewhere(node, name)
    node.write(name, "x")


def with_refused_record(node, name):
    """An outgoing mirror, whose target refuses the record at offset 1."""
    node.create(name, "a", configs={"message.timestamp.after.max.ms": str(2**62)})
    with_mirror(node, name, "out")
    wait_until(lambda: [each.lag for each in mirrored(node, name)] == [0])
    node.write(name, "x", timestamp=NOW_MS + 30 * 86_400_000)
    wait_until(lambda: [each.state for each in mirrored(node, name)] == ["FAILED"])


def with_site(node, name):
    node.create(table := SITE_TOPIC.format(name), configs={"cleanup.policy": "compact"})
    producer = Producer(node.client, table)
    producer.add(SENDER_KEY, msgspec.json.encode(Sender("id", 1, "run")), [])
    producer.flush()


def mirrored(node, name):
    return [partition for topic in describe_mirror(node.client, name).topics for partition in topic.partitions]


def voters(node):
    return sorted(voter.replica_id for voter in describe_quorum(node.client).state.current_voters)


def with_records(node, name, **configs):
    node.create(name, configs=configs)
    node.write(name, "ab", timestamp=NOW_MS - 86_400_000)


def compacted(node, name):
    with_records(node, name, **{"cleanup.policy": "compact"})


def with_group(node, name):
    with_records(node, name)
    commit_offsets(node.client, name, {(name, 0): 1})


def with_user(node, name):
    alter_user(node.client, name, set=[Credential("SCRAM-SHA-256", 4096, "secret")])


def with_transaction(node, name):
    node.create(name)
    node.begin(name, "a")


def with_subject(node, name):
    registry(node).ask("POST", f"/subjects/{name}/versions", {"schema": '"string"'})


def first_value(node, name):
    log = Log(node.client, (name, 0))
    return next(iter(log.records(log.start(), log.end()))).value


def registry(node):
    return RegistryClient(f"http://127.0.0.1:{node.settings['schema.registry.port']}", timeout_s=30, tls=None)


def image(node):
    return node.services.metadata.image


CASES = {
    "SettingsChange": Case(
        with_records,
        lambda node, name: "retention.ms" in image(node).topic_configs(name),
        QUESTION,
        "older than 60 min",
        "configs alter topic NAME --set retention.ms=1h",
        "/topics/NAME/settings",
        {"name": "retention.ms", "value": "1h"},
        "topics: {NAME: {settings: {retention.ms: 1h}}}",
        ACCEPTANCE,
        "--accept-loss",
    ),
    "Growth": Case(
        with_records,
        lambda node, name: len(node.client.partitions(name)) == 2,
        QUESTION,
        "Most keys get another partition",
        "topics alter NAME -p 2",
        "/topics/NAME/partitions",
        {"partitions": "2"},
        "topics: {NAME: {partitions: 2}}",
    ),
    "Growth of a compacted topic": Case(
        compacted,
        lambda node, name: len(node.client.partitions(name)) == 2,
        ACCEPTANCE,
        "even after a tombstone",
        "topics alter NAME -p 2",
        "/topics/NAME/partitions",
        {"partitions": "2"},
    ),
    "TopicDeletion": Case(
        with_group,
        lambda node, name: image(node).topic(name) is None,
        QUESTION,
        "lose their offsets there: NAME",
        "topics delete NAME",
        "/topics/NAME/delete",
    ),
    "RecordDeletion": Case(
        with_records,
        lambda node, name: node.read(name) == "",
        ACCEPTANCE,
        "Nobody can restore deleted messages",
        "topics empty NAME",
        "/topics/NAME/deletion",
        {"offsets": '{"0": 2}'},
    ),
    "Erasure": Case(
        compacted,
        lambda node, name: first_value(node, name) == b"b",
        ACCEPTANCE,
        "cannot be restored",
        "records erase NAME --key a",
        "/topics/NAME/erasure",
        {"key": "a"},
    ),
    "Reset": Case(
        with_group,
        lambda node, name: committed_offsets(node.client, name) == {(name, 0): 2},
        NONE,  # --execute is the answer to its question
        "skips the messages of 1 offset",
        "groups reset-offsets NAME --all-topics --to-latest --execute",
        "/groups/NAME/offsets",
        {"offsets": '{"NAME": {"0": 2}}'},
    ),
    "GroupDeletion": Case(
        with_group,
        lambda node, name: not committed_offsets(node.client, name),
        QUESTION,
        "loses its offsets in NAME",
        "groups delete NAME",
        "/groups/NAME/delete",
    ),
    "AccessChange": Case(
        with_user,
        lambda node, name: name not in describe_users(node.client),
        QUESTION,
        "can no longer log in as NAME",
        "users delete NAME",
        "/access/users/delete",
        {"name": "NAME"},
    ),
    "Abort": Case(
        with_transaction,
        lambda node, name: not open_transactions(node.client, [(name, 0)]),
        QUESTION,
        "never get its messages",
        "transactions abort NAME -p 0 --start-offset 0",
        "/transactions/abort",
        {"topic": "NAME", "partition": "0", "start_offset": "0"},
    ),
    "SubjectDeletion": Case(
        with_subject,
        lambda node, name: name not in registry(node).get("/subjects"),
        QUESTION,
        "It loses 1 version",
        "schemas delete NAME",
        "/schemas/NAME/delete",
    ),
    "SubjectDeletion for good": Case(
        with_subject,
        lambda node, name: name not in registry(node).get("/subjects?deleted=true"),
        ACCEPTANCE,
        "may become unreadable",
        "schemas delete NAME --permanent",
    ),
    "RegistryChange": Case(
        with_subject,
        lambda node, name: registry(node).get(f"/config/{name}") == {"compatibilityLevel": "FULL"},
        NONE,
        "",
        "schemas alter NAME --compatibility full",
        "/schemas/NAME/compatibility",
        {"level": "FULL"},
    ),
    "Registration": Case(
        lambda node, name: (node.directory / "schema.avsc").write_text('"string"'),
        lambda node, name: name in registry(node).get("/subjects"),
        NONE,
        "",
        "schemas create NAME DIRECTORY/schema.avsc",
        "/schemas",
        {"subject": "NAME", "schema": '"string"'},
        "schemas: {NAME: DIRECTORY/schema.avsc}",
    ),
    "Redrive": Case(
        with_failed_job,
        lambda node, name: node.read(name) == "aa",
        NONE,  # --execute is the answer to its question
        "again, for every group that reads there",
        "groups redrive NAME --execute",
        "/groups/NAME/redrive",
        dry_run="groups redrive NAME",
    ),
    "LevelChange": Case(
        lambda node, name: None,
        lambda node, name: finalized(image(node))["transaction.version"] == 1,
        NONE,
        "",
        "features downgrade transaction.version=1 --execute",
        dry_run="features downgrade transaction.version=1",
        cluster=two_nodes,
    ),
    "MovePlan": Case(
        with_replicas(1, 2),
        lambda node, name: list(image(node).partition(name, 0).replicas) == [1],
        QUESTION,
        "NAME loses 1 replica",
        "partitions move NAME --replicas 1 --execute",
        "/moves",
        {"replicas": '{"NAME": {"0": [1]}}'},
        dry_run="partitions move NAME --replicas 1",
        cluster=two_nodes,
    ),
    "Unregistration": Case(
        with_replicas(2),
        lambda node, name: 2 not in image(node).brokers,
        ACCEPTANCE,
        "has the only replica of NAME-0",
        "cluster unregister 2",
        cluster=two_nodes,
        option="--accept-loss",
    ),
    "Election": Case(
        without_leader,
        lambda node, name: image(node).partition(name, 0).leader == 2,
        ACCEPTANCE,
        "NAME-0 loses any records from offset 1 on",
        "partitions elect-leaders NAME --unclean",
        cluster=two_brokers,
    ),
    "VoterAddition": Case(
        lambda node, name: None,
        lambda node, name: voters(node) == [1, 2],
        NONE,
        "",
        "quorum add 2",
        cluster=with_observer,
    ),
    "VoterRemoval": Case(
        with_second_voter, lambda node, name: voters(node) == [1], NONE, "", "quorum remove 2", cluster=with_observer
    ),
    "DamageRemoval": Case(
        with_damage,
        lambda node, name: any(node.data.glob(f"{name}-0/*.damaged")) and node.read(name) == "ac",
        ACCEPTANCE,
        "gives up the offsets 1 to 1 of NAME-0",
        "partitions check NAME --give-up",
        cluster=two_nodes,
    ),
    "MirrorChange that creates": Case(
        with_source,
        lambda node, name: name in image(node).mirrors,
        NONE,
        "",
        "mirrors create NAME --from OTHER --topics NAME --schema-registry ''",
    ),
    "MirrorChange that creates over other records": Case(
        with_uncopied_record,
        lambda node, name: name in image(node).mirrors,
        QUESTION,
        "NAME-0 loses the offsets 1 to 1",
        "mirrors create NAME --from OTHER --topics NAME --schema-registry '' --existing",
    ),
    "MirrorChange that alters": Case(
        with_copy,
        lambda node, name: "fetch.backoff.ms" in image(node).mirrors[name].settings,
        NONE,
        "",
        "mirrors alter NAME --set fetch.backoff.ms=70",
    ),
    "MirrorChange that fails over": Case(
        with_copy,
        lambda node, name: mirrored(node, name)[0].state == "STOPPED",
        QUESTION,
        "also if the source has more records",
        "mirrors failover NAME",
        "/mirrors/NAME",
        {"action": "failover"},
    ),
    "MirrorChange that skips": Case(
        with_refused_record,
        lambda node, name: mirrored(node, name)[0].lost_records == 1,
        QUESTION,
        "The target never gets the records of NAME-0 up to offset 1",
        "mirrors skip NAME NAME:0 1",
    ),
    "MirrorChange that deletes": Case(
        with_refused_record,
        lambda node, name: name not in image(node).mirrors,
        QUESTION,
        "Not sent: 1 of the records",
        "mirrors delete NAME",
    ),
    "MirrorDeclaration": Case(
        with_source,
        lambda node, name: name in image(node).mirrors,
        NONE,
        "",
        "",
        file="mirrors: {NAME: {from: 'OTHER', topics: [NAME], schema_registry: ''}}",
    ),
    "SiteRemoval": Case(
        with_site,
        lambda node, name: image(node).topic(SITE_TOPIC.format(name)) is None,
        ACCEPTANCE,
        "NAME has sent no report",
        "mirrors remove-site NAME",
    ),
}
