"""With random ACLs, each page shows and does what the Kafka client of its user may, and no more.

Node 1 has the console. Partitions and coordinators are on both nodes.
"""

import json
import random
import urllib.error
from contextlib import closing, suppress

import confluent_kafka
import pytest
from support.processes.console_cluster import PASSWORD, SecuredCluster
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client import acls, groups
from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import commit_offsets, committed_offsets, end_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.records import delete_records
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.client.transactions import list_transactions
from millstream.broker.operations.redrives import DeadLetterQueue, redriving
from millstream.broker.security import CLUSTER_NAME, Acl, AclEffect, Operation, PatternType, Resource
from millstream.broker.security.client import ClientSecurity, login_with
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from millstream.protocol.messages.replicas import DescribeLogDirsRequest, DescribeLogDirsResponse
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse

pytestmark = pytest.mark.exhaustive

SEEDS = 16
TOPICS = {"orders": 1, "salaries": 2}
LETTERS = "dlq.jobs"
# With two partitions of `__consumer_offsets`, names that differ by one have different coordinators.
IDLE, BUSY, QUEUE = ("idle-1", "idle-2"), ("busy-1", "busy-2"), "workers"
WITH_SETTINGS = (Operation.READ, Operation.DELETE, Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)
RESOURCES = [
    *((Resource.TOPIC, name, (*WITH_SETTINGS, Operation.WRITE)) for name in (*TOPICS, LETTERS, "_schemas")),
    *((Resource.GROUP, name, WITH_SETTINGS) for name in (*IDLE, *BUSY, QUEUE, f"{QUEUE}-redrive")),
    (Resource.TRANSACTIONAL_ID, "payment", (Operation.DESCRIBE,)),
    (Resource.CLUSTER, CLUSTER_NAME, (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)),
]
HOUR_MS = "3600000"


def random_acls(seed):
    """Users with higher seeds may do more, so that changes with many requests succeed, too."""
    chance, share = random.Random(seed), 0.1 + 0.9 * seed / SEEDS
    for resource, name, operations in RESOURCES:
        for operation in operations:
            if chance.random() < share:
                is_prefix = resource is not Resource.CLUSTER and chance.random() < 0.1
                pattern = (PatternType.PREFIXED, name[:4]) if is_prefix else (PatternType.LITERAL, name)
                host = chance.choices(["*", "127.0.0.1", "127.0.0.9"], [20, 10, 1])[0]
                effect = AclEffect.DENY if chance.random() < 0.04 else AclEffect.ALLOW
                yield Acl(resource, *pattern, "User:alice", host, operation, effect)


def write(client, topic, value, headers=()):
    producer = Producer(client, topic)
    producer.add(None, value, list(headers), partition=0)
    if refused := producer.drain():
        raise ClientError(refused[0])


def fail_job(admin):
    about = {"topic": "salaries", "partition": 0, "offset": 0, "group": QUEUE, "delivery.count": 1, "message": "bad"}
    write(admin, LETTERS, None, [(f"__dlq.errors.{name}", str(text).encode()) for name, text in about.items()])


def join(admin, request, response_type):
    wait_until(lambda: not admin.coordinator(request.group_id).send(request, response_type).error_code)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {
        f"group.{kind}.{key}session.timeout.ms": HOUR_MS for kind in ("consumer", "share") for key in ("", "max.")
    }
    for name in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
        settings[f"{name}.num.partitions"] = "2"
    settings |= {"schema.registry.enable": "true", "schema.registry.port": "0"}
    with SecuredCluster(tmp_path_factory.mktemp("acls"), 2, settings) as cluster, connected(cluster.bootstrap) as admin:
        for name, leader in {**TOPICS, LETTERS: 2}.items():
            cluster.create(name, leader)
        schema = {"type": "record", "name": "Pay", "fields": [{"name": "secret_field", "type": "int"}]}
        cluster.console("admin").change("/schemas", subject="pay", type="AVRO", schema=json.dumps(schema))
        for group, topic in zip(BUSY, TOPICS, strict=True):
            write(admin, topic, b"\0\0\0\0\1\2")
            member = {"group_id": group, "member_id": f"member-of-{group}", "subscribed_topic_names": [topic]}
            joining = ConsumerGroupHeartbeatRequest(**member, rebalance_timeout_ms=int(HOUR_MS), topic_partitions=[])
            join(admin, joining, ConsumerGroupHeartbeatResponse)
        set_start_offsets(admin, QUEUE, {("salaries", 0): 0})
        member = {"group_id": QUEUE, "member_id": f"member-of-{QUEUE}", "subscribed_topic_names": ["salaries"]}
        join(admin, ShareGroupHeartbeatRequest(**member), ShareGroupHeartbeatResponse)
        setting = f"errors.deadletterqueue.topic.name={LETTERS}"
        assert run(["configs", "alter", "group", QUEUE, "-b", cluster.bootstrap, "--set", setting]) == 0
        settings = {"bootstrap.servers": cluster.bootstrap, "transactional.id": "payment"}
        confluent_kafka.Producer(settings).init_transactions(DEADLINE_S)
        yield cluster


class User:
    """A user with a Kafka client and a browser."""

    def __init__(self, client, console):
        self.client, self.console = client, console

    def may(self, action, *arguments):
        try:
            action(self.client, *arguments)
        except (KafkaError, ClientError) as error:
            assert "AUTHORIZATION_FAILED" in str(error) or "permission" in str(error), error
            return False
        return True

    def sees(self, path):
        """The JSON of a page, or an empty text if it is refused."""
        return unless_forbidden(lambda: self.console.page(path, Accept="application/json"))

    def changes(self, path, **form):
        return bool(unless_forbidden(lambda: self.console.change(path, **form)))


def unless_forbidden(request):
    try:
        return request()
    except urllib.error.HTTPError as error:
        with error:
            assert error.code == 403, error.read()
        return ""


@pytest.mark.parametrize("seed", range(SEEDS))
def test_console_allows_what_the_client_may(cluster, seed):
    login = ClientSecurity(None, login_with("PLAIN", "alice", PASSWORD))
    with (
        connected(cluster.bootstrap) as admin,
        closing(Client(Bootstrap([("127.0.0.1", cluster.login_ports[1])], DEADLINE_S, login))) as client,
    ):
        acls.delete_acls(admin, [acls.EVERYTHING])
        acls.create_acls(admin, list(random_acls(seed)))
        cluster.wait_until_applied()
        user = User(client, cluster.console("alice"))

        for topic in TOPICS:
            compare_topic(user, topic)
        compare_members(user)
        for group in IDLE:
            compare_offsets(user, admin, group)
        compare_failed_jobs(user, admin)
        compare_cluster(user)


def read(client, topic):
    list(consume(client, Progress({(topic, 0): 0}, {(topic, 0): 1})))


def truncate(client, topic):
    for error in delete_records(client, {(topic, 0): 0})[1]:
        raise error


def may_see_sizes(user):
    return not user.client.send_to_any(DescribeLogDirsRequest(topics=[]), DescribeLogDirsResponse).error_code


def compare_topic(user, topic):
    path = f"/topics/{topic}"
    page = user.sees(f"{path}?offset=0")
    may_describe, may_read = user.may(end_offsets, [(topic, 0)]), user.may(read, topic)
    assert bool(page) == (topic in user.sees("/topics")) == (path in user.sees(f"/search?q={topic}")) == may_describe
    for shown in (page, user.sees(f"{path}/download?offset=0"), user.sees(f"{path}/send?partition=0&offset=0")):
        assert ('"first"' in shown) == may_read
    assert (
        user.changes(f"{path}/messages", value="x")
        == user.changes(f"{path}/lines", lines="x")
        == user.may(write, topic, b"x")
    )
    assert user.changes(f"{path}/deletion", offsets='{"0": 0}', confirm=topic) == user.may(truncate, topic)
    if not page:
        assert all(topic not in user.sees(other) for other in ("/", "/groups", "/transactions", "/nodes/2"))
        return
    may_decode = may_read and bool(user.sees("/schemas"))
    assert bool(user.sees("/schemas")) >= user.may(read, "_schemas")
    for shown in (page, user.sees(f"{path}/download?offset=0"), user.sees(f"{path}/send?partition=0&offset=1")):
        assert ("secret_field" in shown) == may_decode
    assert bool(json.loads(page)["settings"]) == user.may(describe_configs, ResourceType.TOPIC, topic)
    assert (json.loads(page)["summary"]["size_bytes"] is not None) == may_see_sizes(user)


def compare_members(user):
    listed = user.sees("/groups")
    for group in (*BUSY, QUEUE):
        member = f"member-of-{group}"
        assert (member in listed) == (member in user.sees(f"/groups/{group}")) == user.may(groups.describe_group, group)


def compare_offsets(user, admin, group):
    path, offsets = f"/groups/{group}", {(topic, 0): 0 for topic in TOPICS}
    commit_offsets(admin, group, offsets)
    page = user.sees(path)
    assert bool(page) == user.may(committed_offsets, group)
    shown = {(each["topic"], each["partition"]) for each in json.loads(page)["partitions"]} if page else set()
    assert not page or shown == committed_offsets(user.client, group).keys()
    changes = [("delete", {"confirm": group}, groups.delete_group, ())]
    for topic, _ in shown:
        changes.append(("offsets", {"offsets": json.dumps({topic: {"0": 1}})}, commit_offsets, ({(topic, 0): 1},)))
        changes.append(("forget", {"topic": topic}, groups.delete_offsets, ({topic: [0]},)))
    for name, form, action, arguments in changes:
        is_changed = user.changes(f"{path}/{name}", **form)
        assert (committed_offsets(admin, group) != offsets) == is_changed
        commit_offsets(admin, group, offsets)
        assert user.may(action, group, *arguments) == is_changed, name
        commit_offsets(admin, group, offsets)


def open_queue(client):
    describe_configs(client, ResourceType.GROUP, QUEUE)
    queue = DeadLetterQueue(client, QUEUE, LETTERS)
    return queue, list(queue.letters())


def redrive(client):
    describe_configs(client, ResourceType.GROUP, QUEUE)
    with redriving(client, QUEUE, LETTERS) as queue:
        for _, reason in queue.give_back(queue.letters(), lambda _: None).refused:
            raise ClientError(reason)


def compare_failed_jobs(user, admin):
    def is_written_by(action):
        fail_job(admin)
        before = end_offsets(admin, [("salaries", 0)])
        action()
        is_written = end_offsets(admin, [("salaries", 0)]) != before
        redrive(admin)
        return is_written

    def click():
        with suppress(urllib.error.HTTPError):
            user.console.change(f"/groups/{QUEUE}/redrive")

    fail_job(admin)
    if page := user.sees(f"/groups/{QUEUE}/queue"):
        assert (LETTERS in page) == user.may(describe_configs, ResourceType.GROUP, QUEUE)
        assert bool(json.loads(page)["failed"]) == user.may(open_queue)
    assert is_written_by(click) == is_written_by(lambda: user.may(redrive))


def compare_cluster(user):
    assert ("payment" in user.sees("/transactions")) == bool(list_transactions(user.client))
    assert ('"acls": [{' in user.sees("/access")) == user.may(acls.describe_acls, acls.EVERYTHING)
    assert bool(user.sees("/moves")) == may_see_sizes(user)
    for node in "12":
        assert ("num.partitions" in user.sees(f"/nodes/{node}")) == user.may(
            describe_configs, ResourceType.BROKER, node
        )
