"""Forms, confirmations and pages that refresh themselves, in a real browser."""

from contextlib import closing

import pytest
from confluent_kafka import Producer
from support.failed_jobs import fail_jobs
from support.processes.console_client import ConsoleClient, console_url
from support.processes.ports import free_ports
from support.processes.secure_broker import ALICE, PASSWORD, SecureBroker
from support.thread_node import NOW_MS, ThreadNode
from support.toolchains.browser import Tab
from support.waiting import DEADLINE_S

import millstream
from millstream.broker.client.offsets import commit_offsets, committed_offsets

pytestmark = pytest.mark.toolchain

DAY_MS = 86_400_000
SETTING, VALUE = "#settings .fields [name=name]", "#settings .fields [name=value]"


@pytest.fixture(scope="module")
def tab():
    with closing(Tab()) as opened:
        yield opened


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    ports = dict(zip(("admin.port", "schema.registry.port"), map(str, free_ports(2)), strict=True))
    with ThreadNode(tmp_path_factory.mktemp("node"), {**ports, "schema.registry.enable": "true"}) as running:
        yield running


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


def value_of(tab, selector):
    return tab.run("page.locator(%s).inputValue()", selector)


def test_setting_opens_with_its_value_and_is_lowered_after_a_confirmation(node, console, tab, topic):
    settings = {"cleanup.policy": "compact,delete", "retention.ms": "-1"}
    node.create(topic, configs=settings)
    node.write(topic, "ab", timestamp=NOW_MS - 3 * DAY_MS)
    tab.open(f"{console.url}/topics/{topic}")
    tab.click("Change a setting")
    assert value_of(tab, VALUE) == "compact,delete"
    tab.choose(SETTING, "retention.ms")
    assert value_of(tab, VALUE) == "-1"

    tab.fill(VALUE, "2d")
    tab.click("Change")
    tab.see("loses 2 of its 2 offsets now", within="dialog")
    tab.click("Cancel")
    assert node.services.metadata.image.topic_configs(topic) == settings
    tab.click("Change")
    tab.go("Change the setting")

    tab.see("The change was made.")
    assert node.services.metadata.image.topic_configs(topic)["retention.ms"] == str(2 * DAY_MS)


def test_untouched_forms_change_nothing_although_the_cluster_has_changed_since(node, console, tab, topic):
    node.create(topic, configs={"cleanup.policy": "compact"})
    console.change("/schemas", subject=topic, schema='"int"')
    for path, title, change in [
        (f"/topics/{topic}", "Change a setting", ("settings", {"name": "cleanup.policy", "value": "compact,delete"})),
        (f"/topics/{topic}", "Add partitions", ("partitions", {"partitions": 2})),
        ("/nodes/1", "Change a setting", ("settings", {"name": "background.threads", "value": 11})),
        (f"/schemas/{topic}", "Compatibility", ("compatibility", {"level": "NONE"})),
        (f"/schemas/{topic}", "Register a new version", ("delete", {"confirm": topic})),
    ]:
        tab.open(console.url + path)
        console.change(f"{path}/{change[0]}", **change[1])

        tab.run("page.locator('.action summary', { hasText: %s }).click()", title)
        tab.run("page.locator('.action[open] button').click()")

        tab.see("Nothing has changed: the form has the values with which it opened.")


def test_empty_setting_of_nodes_is_refused_and_the_default_needs_a_confirmation(node, console, tab):
    console.change("/nodes/1/settings", name="log.retention.ms", value="-1", **{"for": "all"})
    tab.open(f"{console.url}/nodes/1")
    tab.click("Change a setting")
    tab.choose(SETTING, "log.retention.ms")
    assert value_of(tab, VALUE) == "-1"
    tab.choose("#settings .fields [name=for]", "all")
    tab.fill(VALUE, "")

    tab.click("Change")
    tab.see("type a value")
    tab.run("page.locator('#settings tr', { hasText: 'log.retention.ms' }).first().getByRole('button').click()")

    tab.see("Messages that are older than 7 days are deleted.", within="dialog")
    assert node.services.config.log_retention_ms == -1


def test_stale_preview_is_replaced_by_the_new_effect(node, console, tab, topic):
    node.create(topic, "a")
    commit_offsets(node.client, topic, {(topic, 0): 1})
    tab.open(f"{console.url}/groups/{topic}/reset?to=latest")
    node.write(topic, "bc")
    commit_offsets(node.client, topic, {(topic, 0): 3})

    tab.click("Change the offsets")

    tab.see("reads the messages of 2 offsets again")
    assert "No message is skipped" not in tab.texts("main")[0]
    assert committed_offsets(node.client, topic) == {(topic, 0): 3}


def test_refused_reset_keeps_its_values(node, console, tab, topic):
    node.create(topic, "abc")
    commit_offsets(node.client, topic, {(topic, 0): 3})
    tab.open(f"{console.url}/groups/{topic}/reset?to=latest&offset=1")
    tab.see("The offset is filled in")

    tab.choose("[name=to]", "offset")
    tab.go("Preview")

    tab.see("reads the messages of 2 offsets again")


def test_refusal_is_scrolled_into_a_small_window(node, console, topic):
    node.create(topic)
    with closing(Tab(viewport={"width": 400, "height": 300})) as tab:
        tab.open(f"{console.url}/topics/{topic}/send")
        tab.choose("[name=key_format] >> nth=0", "hex")
        tab.fill("[name=key]", "no digits")

        tab.run("page.locator('main form').first().evaluate((form) => form.requestSubmit())")

        tab.see("the key is not hexadecimal")
        assert 0 <= tab.run("page.locator('.refusal').boundingBox()")["y"] < 300


def test_open_page_of_transactions_follows_both_of_its_tables(node, console, tab, topic):
    node.create(topic)
    producer = node.begin(topic, "a")
    tab.open(f"{console.url}/transactions?filter={topic}")
    tab.see("Ongoing")

    node.commit(topic, producer)

    tab.see("No transaction is open")
    tab.see("CompleteCommit")


def test_open_page_of_a_queue_follows_its_failed_jobs(node, console, tab, topic):
    node.create(topic, "a")
    fail_jobs(node, topic, [])
    tab.open(f"{console.url}/groups/{topic}/queue")
    tab.see("No job has failed")

    fail_jobs(node, topic, [(topic, 0)] * 72)

    tab.click("Give all back…")
    tab.see("Jobs that are sent at once: 72.", within="dialog")
    assert (tab.texts(".facts dd")[-1], tab.texts("main .empty"), node.read(topic)) == ("72", [], "a")


def test_pages_claim_nothing_about_two_lost_nodes_of_three(tab):
    with millstream.Cluster(nodes=3, settings={"admin.port": 0, "offsets.topic.num.partitions": 3}) as cluster:
        url = console_url(cluster.directory / "node-1" / "node.log")
        cluster.create_topic("orders", partitions=3, replication_factor=1)
        cluster.kill(2)
        cluster.kill(3)

        tab.open(url)
        assert tab.texts("td .state") == ["active", "not reachable", "not reachable"]
        assert tab.texts(".facts dd")[1].startswith("unknown")
        for page in ("groups", "transactions", "topics/orders/groups"):
            tab.open(f"{url}/{page}")
            assert set(tab.texts("main .empty")) == {"Nothing was found in the part that could be read."}
        assert ConsoleClient(url).refusal("/groups/billing")[0] == 503


def test_user_signs_in_over_tls_and_learns_of_its_deletion(tmp_path):
    broker, user = SecureBroker(tmp_path), "svc:app"
    broker.settings |= {"admin.port": "0", "admin.ssl.enable": "true"}
    login = {"username": user, "password": "pass:word"}
    with broker, closing(Tab(httpCredentials=login, ignoreHTTPSErrors=True)) as tab:
        admin = ConsoleClient(console_url(broker.log_path), (ALICE, PASSWORD), broker.authority)
        admin.change("/access/users", name=user, password=login["password"])

        tab.open(f"{admin.url}/topics")
        assert admin.url.startswith("https://")
        assert tab.texts("header .user") == [f"Signed in as {user}"]
        admin.change("/access/users/delete", name=user)

        tab.see("You are no longer signed in")


def test_user_with_permissions_for_one_topic_erases_a_key_there(tmp_path):
    settings = {
        "admin.port": "0",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": f"User:{ALICE}",
    }
    broker, login = SecureBroker(tmp_path), {"username": "support", "password": "secret"}
    broker.settings |= settings
    with broker, closing(Tab(httpCredentials=login)) as tab:
        admin = ConsoleClient(console_url(broker.log_path), (ALICE, PASSWORD))
        admin.change("/access/users", name="support", password="secret")
        admin.change("/topics", name="people", partitions=1, settings="cleanup.policy=compact")
        for key in ("ann", "bob"):
            admin.change("/topics/people/messages", key=key, value=f"address of {key}")
        for operation in ("read", "write", "describe-configs", "delete"):
            acl = {"principal": "User:support", "resource": "topic", "name": "people", "operation": operation}
            admin.change("/access/acls", **acl, host="*", permission="allow", pattern="literal")

        tab.open(f"{admin.url}/topics/people")
        tab.click("Erase a key")
        tab.run("page.getByLabel('Key to erase').fill('ann')")
        tab.run("page.getByLabel('Key to erase').press('Enter')")
        tab.fill(".confirmation [name=confirm]", "people")
        tab.go("Erase the key")

        page = admin.page("/topics/people")
        assert ("address of ann" in page, "address of bob" in page) == (False, True)


def test_long_error_of_one_client_breaks_no_name_of_a_user(node, console, tab, topic):
    node.create(topic, configs={"max.message.bytes": "100"})
    producer = Producer({"bootstrap.servers": node.bootstrap, "client.id": topic})
    producer.produce(topic, bytes(1000))
    producer.flush(DEADLINE_S)

    tab.open(f"{console.url}/clients")
    tab.see("MESSAGE_TOO_LARGE")

    line_counts = """page.locator('#live tbody td:nth-child(2)').evaluateAll((cells) => cells.map((cell) => {
        const range = document.createRange();
        range.selectNodeContents(document.createTreeWalker(cell, NodeFilter.SHOW_TEXT).nextNode());
        return [range.toString().trim(), range.getClientRects().length];
    }))"""
    assert tab.run("page.viewportSize().width") == 1280
    assert {tuple(each) for each in tab.run(line_counts.replace("\n", " "))} == {("ANONYMOUS", 1)}
