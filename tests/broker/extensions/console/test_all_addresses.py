"""No page shows what its visitor may not see, and none has a link or a form with fields that the console ignores.

The addresses come from the table in console.py, so new ones are tested, too.
"""

from __future__ import annotations

import re
import urllib.error
from collections.abc import Iterator
from contextlib import closing
from html import unescape
from types import ModuleType
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.broker_process import BrokerProcess
from support.processes.console_client import ConsoleClient, console_url
from support.waiting import wait_until

from millstream.broker.cluster import write_first_users
from millstream.broker.extensions.admin.admin_port import CONSOLE_PATHS
from millstream.broker.extensions.console import console
from millstream.broker.extensions.console.known_fields import FORMS, PAGES, form_rules, parameter_warnings
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.slow

PASSWORD = "password"
# Visitors know this name of a topic, a group and a subject. Everything else has "secret" in it.
KNOWN = "known"
SECRETS = {f"secret-{kind}" for kind in ("topic", "group", "transaction", "subject", "user", "key", "value")}
# "stranger" has no permission. "observer" may describe the known topic and group, and so gets further.
each_visitor = pytest.mark.parametrize("user", ["stranger", "observer"])
QUERIES = ("", "?q=secr&to=earliest&before=end&action=pause", "?partition=0&offset=0&internal=true&sort=size")
ACL = {"principal": "User:observer", "host": "*", "permission": "allow", "pattern": "literal", "operation": "describe"}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    settings = {
        "admin.port": "0",
        "schema.registry.enable": "true",
        "schema.registry.port": "0",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "security.inter.broker.protocol": "PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
    }
    broker = BrokerProcess(tmp_path_factory.mktemp("secured"), settings)
    users = dict.fromkeys(("admin", "stranger", "observer", "secret-user"), PASSWORD)
    write_first_users(OsFilesystem(), str(broker.data_directory), users, ["SCRAM-SHA-256"])
    with broker:
        address = console_url(broker.log_path)
        fill(ConsoleClient(address, ("admin", PASSWORD)), broker.bootstrap)
        yield broker


@pytest.fixture
def url(broker: BrokerProcess) -> str:
    return console_url(broker.log_path)


def fill(admin: ConsoleClient, bootstrap: str) -> None:
    topics = (KNOWN, "secret-topic")
    for name in topics:
        admin.change("/topics", name=name)
        admin.change(f"/topics/{name}/messages", key="secret-key", value="secret-value")
    for name in (KNOWN, "secret-subject"):
        admin.change("/schemas", subject=name, schema='"string"')
    for name in (KNOWN, "secret-group"):
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": name})
        consumer.commit(offsets=[TopicPartition(topic, 0, 0) for topic in topics], asynchronous=False)
        consumer.close()
    Producer({"bootstrap.servers": bootstrap, "transactional.id": "secret-transaction"}).init_transactions(60)
    for resource in ("topic", "group"):
        admin.change("/access/acls", **ACL, resource=resource, name=KNOWN)


def addresses(module: ModuleType) -> list[str]:
    """The paths in the first column of the module's table."""
    cells = re.findall(r"(?m)^\| (/[^|]*) \|", module.__doc__ or "")
    paths = [path for cell in cells for path in cell.split(", ")]
    return [re.sub("NAME|SUBJECT|CLUSTER", KNOWN, path).replace("ID", "1") for path in paths]


def secrets_seen(visitor: ConsoleClient, paths: list[str]) -> set[str]:
    """In pages, JSON and errors."""
    seen = set()
    for path in paths:
        for query in QUERIES:
            for accepted in ("text/html", "application/json"):
                try:
                    text = visitor.page(path + query, Accept=accepted)
                except urllib.error.HTTPError as error:
                    with error:
                        text = error.read().decode()
                    assert error.code < 500, (path, query, text)
                seen |= set(re.findall(r"secret-[a-z]+", text))
    return seen


@pytest.mark.exhaustive
def test_pages_have_all_secrets_for_a_super_user(url: str) -> None:
    pages = addresses(console)
    assert {path.split("/")[1] for path in pages} == CONSOLE_PATHS
    ending = [path for path in pages if not path.endswith("/events")]

    assert secrets_seen(ConsoleClient(url, ("admin", PASSWORD)), ending) == SECRETS


@each_visitor
def test_no_page_has_a_name_or_record_that_the_visitor_may_not_see(url: str, user: str) -> None:
    assert secrets_seen(ConsoleClient(url, (user, PASSWORD)), addresses(console)) == set()


def test_group_is_shown_although_it_subscribes_to_a_hidden_topic(broker, url):
    with closing(Consumer({"bootstrap.servers": broker.bootstrap, "group.id": KNOWN})) as member:
        member.subscribe([KNOWN, "secret-topic"])
        wait_until(lambda: member.poll(0.05) or member.assignment())

        assert "secret" not in ConsoleClient(url, ("observer", PASSWORD)).page(f"/groups/{KNOWN}")


def requests_of(path, page):
    """The table, the path and the fields of each link and form."""
    for link in map(urlsplit, map(unescape, re.findall(r'href="(/[^"]*)"', page))):
        yield PAGES, link.path, dict(parse_qsl(link.query))
    for tag, content in re.findall(r"(?s)<form([^>]*)>(.*?)</form>", page):
        [target] = re.findall(r'action="([^"]*)"', tag) or [path]
        fields = dict.fromkeys(re.findall(r' name="([^"]*)"', content), "")
        yield FORMS if 'method="post"' in tag else PAGES, target, fields


def test_links_and_forms_get_no_warning(url):
    admin, requests = ConsoleClient(url, ("admin", PASSWORD)), []
    query = urlencode({**ACL, "resource": "topic", "name": KNOWN, "to": "latest"})
    for path in addresses(console):
        if not path.endswith(("/events", "/queue", "/...")) and not path.startswith(("/connect/", "/mirrors/")):
            requests += requests_of(path, admin.page(f"{path}?{query}"))

    assert len({path for table, path, _ in requests if table is FORMS}) > len(FORMS) / 2
    for table, path, fields in requests:
        parts = path.strip("/").split("/")
        if table is PAGES:
            assert not list(parameter_warnings(parts, fields)), path
        for name in fields if table is FORMS else ():
            form_rules(parts).check(name, "")


@pytest.mark.parametrize("pattern", FORMS)
def test_permission_is_checked_before_the_fields_are_used(url, pattern):
    naming = {"topics": {"name": "new", "settings": "no setting"}, "transactions/abort": {"topic": KNOWN}}
    form = naming.get(pattern, {"unknown": ""})

    assert ConsoleClient(url, ("observer", PASSWORD)).refusal(f"/{pattern.replace('*', KNOWN)}", form)[0] == 403
