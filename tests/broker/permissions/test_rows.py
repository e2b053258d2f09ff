"""Each API and route refuses a user who has all permissions but one, and serves one who has only those of its row."""

import json
from dataclasses import replace

import pytest
from support.permissions import given
from support.permissions.api_rows import API_ROWS, BY_ID, CREATE, DELETE, FETCH, NEVER_GRANTED, PRODUCE
from support.permissions.grants import CLUSTER, EVERYTHING, NEW_TOPIC, TOPIC
from support.permissions.messages import ONE, batch, errors_in, text_of
from support.permissions.node import CLIENTS, CONSOLE, CONTROLLER, LEFTOVER, SecuredNode
from support.permissions.route_rows import CONSOLE_ROWS, REGISTRY_ROWS
from support.permissions.rows import Api, Route, check_least_permissions, check_missing_permissions, check_refusals
from support.permissions.scene import Scene
from support.waiting import wait_until

from millstream.broker.handlers import ADMIN, APIS, CONTROLLER_APIS, DESCRIBED_BY_CONTROLLERS
from millstream.protocol import ErrorCode
from millstream.protocol.api_keys import ApiKey, PrivateApiKey

pytestmark = pytest.mark.slow

# The pages come first, because they are faster while the node has few topics.
ROWS = [*CONSOLE_ROWS, *REGISTRY_ROWS, *API_ROWS]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with SecuredNode(tmp_path_factory.mktemp("secured")) as node:
        node.start()
        Scene(node, [given.coordinators])
        yield node


@pytest.mark.parametrize("row", [row for row in ROWS if row.needs or row.shows], ids=str)
def test_nothing_is_changed_or_disclosed_when_one_permission_is_missing(node, row):
    check_missing_permissions(node, row)


@pytest.mark.parametrize("row", ROWS, ids=str)
def test_least_permissions_are_enough_and_other_versions_and_listeners_need_them(node, row):
    scene = row.scene(node)
    for variant in variants(row) if isinstance(row, Api) and row.needs else ():
        check_refusals(scene, variant)
    check_least_permissions(scene, row)


def variants(row):
    if len(row.versions) > 1:
        yield replace(row, until=row.versions[0])
    if row.listener == CLIENTS and row.target in (*ADMIN, *DESCRIBED_BY_CONTROLLERS):
        yield replace(row, listener=CONTROLLER)


@pytest.mark.parametrize("row", [row for row in API_ROWS if "authorized_operations" in row.returns], ids=str)
def test_authorized_operations_are_those_of_the_user(node, row):
    check_least_permissions(row.scene(node), row)


@pytest.mark.parametrize("row", NEVER_GRANTED, ids=str)
def test_request_of_an_owner_or_replica_is_refused_despite_all_permissions(node, row):
    scene = row.scene(node)
    user = scene.user(EVERYTHING)
    before = scene.state()

    _, errors, received = row.send(scene, user)

    assert (errors, scene.state()) == ({row.fails}, before)
    assert "secret" not in received


def test_every_api_has_a_row(node):
    advertised = {each.api_key for each in Scene(node).do(ApiKey.API_VERSIONS, version=0).api_keys}

    assert {*advertised, *APIS, *CONTROLLER_APIS, *PrivateApiKey} == {row.target for row in API_ROWS + NEVER_GRANTED}


# --- rules that do not fit into a row ---


@pytest.mark.parametrize("has_new_record", [False, True], ids=["quiet", "new record"])
@pytest.mark.parametrize(
    ("api", "version", "need", "fields", "epoch_field"),
    [
        (ApiKey.PRODUCE, 12, TOPIC.WRITE, PRODUCE, None),
        (ApiKey.FETCH, 12, TOPIC.READ, FETCH | {"fetch_offset": 1}, None),
        (ApiKey.FETCH, 12, TOPIC.READ, FETCH | {"fetch_offset": 1, "session_epoch": 0}, "session_epoch"),
        (ApiKey.SHARE_FETCH, 1, TOPIC.READ, given.SHARE_FETCH | {"max_wait_ms": 20}, "share_session_epoch"),
    ],
    ids=["producer", "consumer", "fetch session", "share session"],
)
def test_open_connection_loses_a_revoked_permission(node, api, version, need, fields, epoch_field, has_new_record):
    scene, user = Scene(node), node.new_user(EVERYTHING)
    scene.do(ApiKey.ALTER_SHARE_GROUP_OFFSETS, start_offset=1)
    for next_epoch in (1, 2, 3):
        permitted = node.call(user, scene.request(api, fields), version)
        assert not errors_in(permitted)
        if epoch_field:
            fields = fields | {"session_id": getattr(permitted, "session_id", 0), epoch_field: next_epoch, "topics": []}

    node.add_acls(user, denied=need)
    if has_new_record:
        scene.do(ApiKey.PRODUCE, **PRODUCE | {"records": batch(b"secret")})
    refused = node.call(user, scene.request(api, fields), version)

    assert errors_in(refused) == {ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    assert "secret" not in text_of(refused)


@pytest.mark.parametrize(
    "row",
    [
        Api(ApiKey.PRODUCE, [TOPIC.WRITE], PRODUCE),
        Api(ApiKey.SHARE_FETCH, [TOPIC.READ], given.SHARE_FETCH),
        Api(ApiKey.DELETE_TOPICS, [DELETE], BY_ID),
    ],
    ids=str,
)
def test_refusal_of_a_topic_id_has_the_name_for_a_user_who_may_describe_the_topic(node, row):
    scene = Scene(node)

    assert scene.values["topic"] in row.send(scene, scene.user(EVERYTHING, *row.needs)).received


def test_user_who_may_only_describe_a_topic_learns_that_there_is_nothing_to_delete(node):
    scene = Scene(node, has_topic=False)
    row = Api(ApiKey.DELETE_TOPICS, [], {"name": "$new"})

    assert row.send(scene, scene.user(NEW_TOPIC.DESCRIBE)).errors == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}


def test_transactional_batch_is_refused_without_a_transactional_id(node):
    scene = Scene(node, [given.transaction])
    row = Api(ApiKey.PRODUCE, [], PRODUCE | {"records": given.transactional_batch}, until=8)

    assert row.send(scene, scene.user(TOPIC.WRITE)).errors == {ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED}


def test_streams_member_learns_that_it_may_not_create_its_changelog(node):
    scene = Scene(node)
    request = scene.request(
        ApiKey.STREAMS_GROUP_HEARTBEAT, given.STREAMS_JOIN | {"state_changelog_topics": ONE, "name": "$new"}
    )
    user = scene.user(EVERYTHING, denied=CREATE)
    before = node.metadata_offset()

    response = node.call(user, request, 1)

    assert [each.status_code for each in response.status if "CREATE" in each.status_detail] == [3]
    assert node.metadata_offset() == before


def view(scene, denied, path):
    status, text = scene.node.http(scene.user(EVERYTHING, denied), CONSOLE, "GET", scene.resolve(path))
    assert status == 200, text
    return json.loads(text)


def test_order_of_topics_does_not_disclose_their_sizes(node):
    scene = Scene(node)
    scene.create_topic("$new", batch(bytes(1000)))
    path = "/topics?filter=$tag&sort=size&order=asc&skip=1"

    assert [each["name"] for each in view(scene, (), path)["topics"]] == [scene.values["new"]]
    assert [each["name"] for each in view(scene, CLUSTER.DESCRIBE, path)["topics"]] == [scene.values["topic"]]


def test_overview_has_the_warnings_of_nodes_only_for_a_user_who_may_describe_the_cluster(node):
    scene = Scene(node, has_topic=False)
    wait_until(lambda: LEFTOVER in str(view(scene, (), "/")), "the node has found its leftover directory")

    assert LEFTOVER not in str(view(scene, CLUSTER.DESCRIBE, "/"))


def test_duplicate_does_not_disclose_its_source(node):
    scene = Scene(node)
    duplication = Route("POST /topics/$topic/duplicate", [], {"to": "$new", "messages": "true"})
    assert not duplication.send(scene, scene.user(EVERYTHING)).errors

    assert view(scene, (), "/topics/$new")["copying"]["source"] == scene.values["topic"]
    assert view(scene, TOPIC.DESCRIBE, "/topics/$new")["copying"] is None


def test_download_is_imported_by_a_user_who_may_not_describe_its_source(node):
    scene = Scene(node)
    scene.create_topic("$new", batch(b"first"))
    _, lines = node.http(scene.user(EVERYTHING), CONSOLE, "GET", scene.resolve("/topics/$topic/download"))

    sent = Route("POST /topics/$new/lines", [], {"lines": lines}).send(scene, scene.user(EVERYTHING, TOPIC.ALL))

    assert not sent.errors
    assert b"secret-value" in node.stored(scene.values["new"])
