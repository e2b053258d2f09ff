"""Each administrative change gives one line with its user, on every way in. The requests are those of the rows."""

import json
import re
from itertools import count

import pytest
from support.change_log import changes_in
from support.exhaustive import mostly_exhaustive
from support.permissions import given
from support.permissions.api_rows import API_ROWS, NEVER_GRANTED
from support.permissions.grants import EVERYTHING
from support.permissions.messages import ONE
from support.permissions.node import ADMIN, CONTROLLER, REGISTRY, SecuredNode
from support.permissions.route_rows import CONSOLE_ROWS, REGISTRY_ROWS
from support.permissions.rows import Api
from support.permissions.scene import Scene
from support.processes.ports import free_ports
from support.waiting import wait_until

from millstream.broker.handler_support import logged_changes
from millstream.broker.handler_support.change_descriptions import DESCRIPTIONS
from millstream.broker.operations.mirror_settings import CLIENT_ID as MIRROR_CLIENT_ID
from millstream.protocol import ApiKey
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.config_numbers import ResourceType

pytestmark = pytest.mark.slow

# A new API belongs either into `DESCRIPTIONS` or here.
NOT_LOGGED = {
    "only read": """
        FETCH LIST_OFFSETS METADATA OFFSET_FETCH FIND_COORDINATOR OFFSET_FOR_LEADER_EPOCH LIST_GROUPS LIST_TRANSACTIONS
        LIST_CONFIG_RESOURCES LIST_PARTITION_REASSIGNMENTS""",
    "the work of producers and consumers": """
        PRODUCE WRITE_ROUND INIT_PRODUCER_ID ADD_PARTITIONS_TO_TXN ADD_OFFSETS_TO_TXN END_TXN TXN_OFFSET_COMMIT
        JOIN_GROUP SYNC_GROUP HEARTBEAT LEAVE_GROUP CONSUMER_GROUP_HEARTBEAT STREAMS_GROUP_HEARTBEAT
        SHARE_GROUP_HEARTBEAT SHARE_FETCH SHARE_ACKNOWLEDGE""",
    "about a connection": "API_VERSIONS SASL_HANDSHAKE SASL_AUTHENTICATE GET_TELEMETRY_SUBSCRIPTIONS PUSH_TELEMETRY",
    "the work of nodes": """
        RAFT_MESSAGES FETCH_RAFT_MESSAGES JOIN_QUORUM BROKER_REGISTRATION BROKER_HEARTBEAT ALTER_PARTITION REMOTE_LOG
        ALLOCATE_PRODUCER_IDS READ_REPLICA INITIALIZE_SHARE_GROUP_STATE READ_SHARE_GROUP_STATE WRITE_SHARE_GROUP_STATE
        DELETE_SHARE_GROUP_STATE READ_SHARE_GROUP_STATE_SUMMARY""",
    "logged by the node that the user talks to": "FORWARD MIRROR_CHANGE SCHEMA_REGISTRY",
    "notes changes that have their own lines": "APPLIED_SETUP",
    "a node has one directory": "ALTER_REPLICA_LOG_DIRS",
}
# These rows are for APIs with changes, but change nothing themselves.
UNCHANGING = (ApiKey.ELECT_LEADERS, PrivateApiKey.COMPACT_LOG, PrivateApiKey.CHECK_LOG, PrivateApiKey.MIRRORS)
FURTHER_ROWS = [
    Api(ApiKey.ELECT_LEADERS, [], {"topic_partitions": ONE, "topic": "missing", "partitions": [0]}, case="missing"),
    Api(PrivateApiKey.COMPACT_LOG, [], {"end_offset": 1}, case="erasure"),
    Api(PrivateApiKey.CHECK_LOG, [], {"gives_up": True}, case="gives up"),
    Api(PrivateApiKey.MIRRORS, [], {"command": b'{"type": "delete", "name": "missing"}'}, case="delete"),
    Api(ApiKey.CREATE_ACLS, [], given.ACL, case="at a controller", listener=CONTROLLER),
]
CHANGING_APIS = [
    row
    for row in API_ROWS + NEVER_GRANTED
    if (row.target in DESCRIPTIONS and row.target not in UNCHANGING) or row.case == "new topic"
]
NOT_ADMINISTRATIVE = re.compile(r"/(messages|lines|copies|redrive|abort)$|^POST /connect/")
CHANGING_ROUTES = [
    row for row in CONSOLE_ROWS + REGISTRY_ROWS if row.changes and not NOT_ADMINISTRATIVE.search(row.target)
]
_marks = count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with SecuredNode(tmp_path_factory.mktemp("secured")) as node:
        node.start()
        Scene(node, [given.coordinators])
        yield node


def lines_of(node, work):
    """The fields of the lines that are written during `work`."""
    start = len(_whole_log(node))
    work()
    return changes_in(_whole_log(node)[start:])[:-1]


def _whole_log(node):
    """The log is written in the background. A change of this function shows that it is whole, and is its last line."""
    mark = f"mark-{next(_marks)}"
    Scene(node, has_topic=False).do(ApiKey.ALTER_CLIENT_QUOTAS, **given.QUOTA | {"entity_name": mark})
    end = wait_until(lambda: re.search(f'"{mark}".*\n', node.broker.log_text()), "the log has the mark")
    return end.string[: end.end()]


def test_every_api_is_logged_or_has_a_reason_why_not():
    served = {row.target for row in API_ROWS + NEVER_GRANTED}  # test_rows.py checks that these are all
    excused = " ".join(NOT_LOGGED.values()).split()

    unlogged = {api for api in served if api.name in excused or "DESCRIBE" in api.name.split("_")}

    assert served - unlogged == DESCRIPTIONS.keys()
    assert {row.target for row in CHANGING_APIS + FURTHER_ROWS} >= DESCRIPTIONS.keys()


def send(row, scene, user):
    """The errors of the response, and the lines of the log."""
    exchanges = []
    lines = lines_of(scene.node, lambda: exchanges.append(row.send(scene, user)))
    return exchanges[0].errors, lines


@pytest.mark.parametrize("row", CHANGING_APIS + FURTHER_ROWS, ids=str)
def test_request_gives_one_line_with_its_user_and_result(node, row):
    scene = row.scene(node)
    user = scene.user(EVERYTHING)

    errors, [line] = send(row, scene, user)

    assert (line["user"], line["host"], line["result"] == "ok") == (f"User:{user}", "127.0.0.1", not errors)
    assert line.get("error") == next((error.name for error in errors), None)
    assert scene.tag in str(line) or not row.changes or row.case in ("broker", "own"), "it says what has changed"
    assert not any(secret in str(line) for secret in ("secret", "salt", "hmac", "\\x"))


@pytest.mark.parametrize(
    "row", mostly_exhaustive(row for row in CHANGING_APIS if row.needs and row.case != "new topic"), ids=str
)
def test_denied_request_gives_a_line_that_says_so(node, row):
    scene = row.scene(node)

    _, [line] = send(row, scene, node.new_user(()))

    assert (line["result"], line["error"].endswith("AUTHORIZATION_FAILED")) == ("failed", True)


@pytest.mark.parametrize("row", CHANGING_ROUTES, ids=str)
def test_change_in_the_console_or_the_registry_is_logged_once_with_its_user(node, row):
    scene = row.scene(node)
    user = scene.user(EVERYTHING)

    errors, lines = send(row, scene, user)

    client_id = "schema-registry" if row.server == REGISTRY else "console"
    senders = {(line["user"], line["host"], line["client_id"], line["result"]) for line in lines}
    assert (errors, senders) == (set(), {(f"User:{user}", "127.0.0.1", client_id, "ok")})
    assert len(set(map(str, lines))) == len(lines)
    assert "secret" not in str(lines)


def test_registration_is_logged_when_it_is_new_or_denied(node):
    scene = Scene(node, has_topic=False)
    path, outsider = scene.resolve("/subjects/$subject/versions"), node.new_user(())

    def register():
        for user in (outsider, ADMIN, ADMIN):
            node.http(user, REGISTRY, "POST", path, json.dumps(given.REGISTRATION))

    denied, new = lines_of(node, register)

    assert (denied["user"], denied["path"], denied["error"]) == (f"User:{outsider}", path, "HTTP 403")
    assert (new["action"], new["path"], new["result"], new["id"] > 0) == ("register-schema", path, "ok", True)


def test_erasure_is_logged_once_although_it_tries_and_repeats_its_request(node):
    scene = Scene(node)

    [line] = lines_of(node, lambda: [scene.do(PrivateApiKey.COMPACT_LOG, end_offset=end) for end in (0, 1, 1)])

    assert (line["action"], line["topic"], line["before"]) == ("erase-records", scene.values["topic"], 1)


def test_dry_runs_and_questions_give_no_line(node):
    scene = Scene(node)
    setting = given.setting(ResourceType.TOPIC, "$topic", "retention.ms", "1")

    def ask():
        scene.do(ApiKey.CREATE_TOPICS, name="$new", num_partitions=1, replication_factor=1, validate_only=True)
        scene.do(ApiKey.INCREMENTAL_ALTER_CONFIGS, **setting, validate_only=True)
        scene.do(PrivateApiKey.MIRRORS, command=b'{"type": "describe"}')
        Api(ApiKey.ELECT_LEADERS, [], {"topic_partitions": ONE}).send(scene, ADMIN)

    assert lines_of(node, ask) == []


@pytest.mark.parametrize(
    ("name", "value", "shown"),
    [
        ("log.cleaner.backoff.ms", "15001", "15001"),
        ("listener.name.clients.ssl.key.password", "hunter2", "(hidden)"),
        ("ssl.key.pasword", "hunter2", "(hidden)"),
    ],
)
def test_value_of_a_setting_is_logged_unless_it_may_be_a_secret(node, name, value, shown):
    row = Api(ApiKey.INCREMENTAL_ALTER_CONFIGS, [], given.setting(ResourceType.BROKER, "1", name, value))

    _, [line] = send(row, Scene(node, has_topic=False), ADMIN)

    assert (line["resource"], line["name"], line["settings"]) == ("broker", "1", {name: shown})
    assert "hunter2" not in node.broker.log_text()


def test_mirror_is_logged_without_its_secrets_and_whatever_else_its_command_has(node):
    scene = Scene(node, has_topic=False)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "a"}
    settings = {"bootstrap.servers": address, "schema.registry.url": "", **login, "sasl.password": "hunter2"}
    declaration = {"type": "declare", "name": "old", "settings": settings, "checks_now": False}
    misspelled = {"type": "alter", "name": "old", "settings": {"sasl.pw": "hunter2"}, "dry_run": True}

    def change():
        for command in (declaration, declaration, misspelled, {"type": "delete", "name": "old", "action": "compare"}):
            Api(PrivateApiKey.MIRRORS, [], {"command": json.dumps(command).encode()}).send(scene, ADMIN)

    lines = lines_of(node, change)

    results = [(line["action"], line["result"]) for line in lines]
    assert results == [("declare-mirror", "ok"), ("alter-mirror", "failed"), ("delete-mirror", "ok")]
    assert lines[0]["settings"] == settings | {"sasl.password": "(hidden)"}
    assert "hunter2" not in node.broker.log_text()


@pytest.mark.parametrize("version", [9, 10])
@pytest.mark.parametrize(
    ("epoch", "offsets", "logged"),
    [(0, [1, 2, 3], []), (-1, [1, 2, 3, 0, 1], [1, 0]), (0, [5, 0, 6, 1], [0])],
    ids=["consumer", "without epochs", "rewinds with epochs"],
)
def test_commit_without_a_member_is_logged_only_when_it_is_like_a_reset(node, version, epoch, offsets, logged):
    scene = Scene(node)

    def commit():
        for offset in offsets:
            scene.do(ApiKey.OFFSET_COMMIT, version, committed_offset=offset, committed_leader_epoch=epoch)

    lines = [(line["group"], line["topic"], line["offsets"]) for line in lines_of(node, commit)]

    assert lines == [(scene.values["group"], scene.values["topic"], {"0": offset}) for offset in logged]


def test_commits_of_members_and_transactions_give_no_line(node):
    member, transaction = Scene(node, [given.classic_member]), Scene(node, [given.transaction])

    def work():
        for offset in (1, 0):
            member.do(ApiKey.OFFSET_COMMIT, generation_id_or_member_epoch=1, committed_offset=offset)
        transaction.do(ApiKey.END_TXN, committed=True)

    assert lines_of(node, work) == []


def test_commits_of_mirrors_are_known_by_their_client_id():
    assert logged_changes.MIRROR_CLIENT_ID == MIRROR_CLIENT_ID
