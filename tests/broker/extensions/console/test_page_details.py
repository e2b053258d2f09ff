"""Pages of a read-only console, of subjects with references, and of names that a path cannot have."""

import json
import re

import pytest
from support.processes.console_client import CHANGED, ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.registry import RegistryClient


def with_console(directory, **settings):
    admin, registry = map(str, free_ports(2))
    ports = {"admin.port": admin, "schema.registry.enable": "true", "schema.registry.port": registry}
    return ThreadNode(directory, ports | settings), ConsoleClient(f"http://127.0.0.1:{admin}")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    node, console = with_console(tmp_path_factory.mktemp("node"))
    with node:
        node.create("orders", "a")
        yield node, console


def test_read_only_console_says_so_and_has_no_form_that_changes_something(tmp_path, site):
    node, console = with_console(tmp_path, **{"admin.console.changes.enable": "false"})
    previews = ["/topics/orders/send", "/topics/orders/deletion?before=end", "/groups/billing/reset?to=latest"]
    with node:
        node.create("orders", "a")
        commit_offsets(node.client, "billing", {("orders", 0): 0})
        pages = [console.page(path) for path in ("/", "/topics/orders", "/groups/billing", "/moves", *previews)]

    assert all("This console is read-only" in page and 'method="post"' not in page for page in pages)
    assert "Search messages" in pages[1]
    assert re.findall("<button[^>]*>([^<]*)", "".join(pages)) == ["Show", "Follow new messages"]
    assert "Send a message" not in pages[1]
    assert "read-only" not in (page := site[1].page(previews[0])) and 'method="post"' in page


@pytest.mark.parametrize("page", ["/topics/orders?", "/topics/orders/deletion?before=time&"])
def test_mistyped_time_stays_in_its_form(site, page):
    shown = site[1].page(f"{page}time=2027-13-45")

    assert "Time must look like" in shown and 'name="time" autocomplete="off" value="2027-13-45"' in shown
    assert site[1].refusal(f"{page}time=2027-13-45")[0] == 400


def test_search_beside_one_message_is_not_limited_to_it(site):
    shown = site[1].page("/topics/orders?partition=0&offset=0&count=1")

    assert re.findall(r'<select name="(?:partition|count)">.*?value="(\w*)" selected', shown)[:2] == ["", "25"]
    assert re.search(r'<input name="offset"[^>]* value=""', shown)


@pytest.mark.parametrize("group", [".", "..", "!.."])
def test_link_leads_to_a_group_whose_name_is_dots(site, group):
    node, console = site
    commit_offsets(node.client, group, {("orders", 0): 0})

    [link] = re.findall(rf'href="(/groups/[^"]*)">{re.escape(group)}</a>', console.page("/groups"))

    assert link.rpartition("/")[2] not in (".", "..") and console.view(link)["group"] == group


def test_new_version_keeps_its_references_and_the_referenced_subject_stays(site):
    node, console = site
    registry = RegistryClient(f"127.0.0.1:{node.settings['schema.registry.port']}", timeout_s=60, tls=None)
    order = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": "Money"}]}
    references = [{"name": "Money", "subject": "money", "version": 1}]
    registry.ask("POST", "/subjects/money/versions", {"schema": '{"type": "fixed", "name": "Money", "size": 8}'})
    registry.ask("POST", "/subjects/order/versions", {"schema": json.dumps(order), "references": references})
    order["fields"].append({"name": "note", "type": "string", "default": ""})

    assert 'name="references_of" value="1"' in console.page("/schemas/order")
    assert console.submit("/schemas", subject="order", schema=json.dumps(order), references_of=1) == CHANGED

    assert registry.get("/subjects/order/versions/2")["references"] == references
    assert "first delete order" in console.refusal("/schemas/money/delete", {"shown": ""})[1]
    assert "It loses 2 versions" in console.submit("/schemas/order/delete").text
