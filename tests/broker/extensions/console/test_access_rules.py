"""Changes of users and permissions show who is locked out."""

import pytest
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.cluster import write_first_users
from millstream.wal import OsFilesystem

PASSWORD = "pass:word"
SETTINGS = {
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:ANONYMOUS",
}


@pytest.fixture
def login(tmp_path):
    node = ThreadNode(tmp_path, {**SETTINGS, "admin.port": str(free_ports(1)[0])})
    users = dict.fromkeys(("admin", "alice", "svc", "svc:app"), PASSWORD)
    write_first_users(OsFilesystem(), str(node.data), users, ["SCRAM-SHA-256"])
    with node:
        url = f"http://127.0.0.1:{node.settings['admin.port']}"
        yield lambda user, password=PASSWORD: ConsoleClient(url, (user, password))


def test_user_who_deletes_itself_sees_a_warning(login):
    shown = login("admin").submit("/access/users/delete", name="admin")

    assert "You can no longer log in" in shown.text
    assert shown.confirm(confirm="admin") == CHANGED


def test_change_that_takes_access_away_needs_a_confirmation(login):
    admin, sentence = login("admin"), "alice may read orders"
    assert admin.submit("/access/permissions", sentence=sentence) == CHANGED
    assert "nothing has changed" in admin.submit("/access/permissions", sentence=sentence)
    [acl] = admin.view("/access")["acls"]
    fields = {name: text for name, text in acl.items() if name != "sentence"}

    for path, form in [
        ("permissions", {"sentence": "everybody may not read orders"}),
        ("permissions", {**fields, "sentence": "alice may write to orders"}),
        ("acls/delete", fields),
    ]:
        assert "alice can no longer read" in admin.submit(f"/access/{path}", **form).text

    assert admin.view("/access")["acls"] == [acl]
    assert "can no longer log in" in admin.submit("/access/users", name="alice", password="new").text
    assert admin.submit("/access/users", name="bob", password="new") == CHANGED


def test_deletion_of_a_topic_says_when_groups_can_be_hidden_from_the_user(login):
    admin, alice, note = login("admin"), login("alice"), "Groups that you may not describe are not listed."
    admin.change("/topics", name="orders")
    admin.change("/access/permissions", sentence="alice may delete orders")

    assert note in alice.submit("/topics/orders/delete").text
    assert "No group reads" not in alice.page("/topics/orders/groups")
    assert note not in admin.submit("/topics/orders/delete").text


def test_permission_for_another_spelling_of_a_user_is_refused(login):
    admin, path = login("admin"), "/access/permissions"

    assert "Did you mean alice?" in admin.refusal(path, {"sentence": "Alice may read orders"})[1]

    admin.change(path, sentence="Alice may read orders", as_written="true")
    admin.change(path, sentence="ALICE may read orders", as_written="1")
    admin.change(path, sentence="Certified may read orders")


def test_user_with_a_colon_signs_in_and_is_named_on_every_page(login):
    for user in ("svc", "svc:app"):
        assert f"Signed in as {user} Topics" in text_of(login(user).page("/topics"))
        assert login(user, "word").refusal("/topics")[0] == 401
