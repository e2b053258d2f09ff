"""Promotions, failbacks and deletions of a mirror when something happens in the middle of them."""

import threading
from contextlib import closing, contextmanager

import pytest
from support.mirrors.on_threads import TopicMirror
from support.mirrors.proxy import Proxied
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.tiering.offsets import listed_offset
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.groups import ListGroupsResponse
from millstream.protocol.messages.list_offsets import EARLIEST, EARLIEST_LOCAL


@pytest.fixture(scope="module")
def proxied(tmp_path_factory):
    """A node, and a proxy through which it also reaches itself."""
    node = ThreadNode(tmp_path_factory.mktemp("proxied"))
    direct, (internal, advertised) = node.settings["listeners"], free_ports(2)
    node.settings |= {
        "listeners": f"{direct},PROXY://127.0.0.1:{internal}",
        "advertised.listeners": f"{direct},PROXY://127.0.0.1:{advertised}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PROXY:PLAINTEXT",
        "inter.broker.listener.name": "PROXY",
    }
    with closing(Proxied(node.bootstrap, advertised, internal)) as proxy, node:
        yield node, proxy


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return tmp_path_factory.mktemp("store")


@pytest.fixture(scope="module")
def other(tmp_path_factory, store):
    settings = {
        "remote.log.storage.system.enable": "true",
        "remote.log.manager.task.interval.ms": "100",
        "log.retention.check.interval.ms": "100",
        "rsm.config.url": store.as_uri(),
    }
    with ThreadNode(tmp_path_factory.mktemp("other"), settings) as node:
        yield node


@contextmanager
def answering(proxy, api, change):
    proxy.changes[api] = change
    try:
        yield
    finally:
        proxy.changes.clear()


def refuse(request, ask):
    """Each copy and each rewind of groups begins with ListGroups."""
    return ListGroupsResponse(error_code=ErrorCode.UNKNOWN_SERVER_ERROR)


def test_promotion_is_refused_when_the_source_grows_after_the_comparison(proxied, other, topic):
    source, proxy = proxied

    def write(request, ask):
        source.write(topic, "b")
        return ask()

    source.create(topic, "a")
    with TopicMirror(proxy, other, topic) as mirror:
        mirror.follow()

        with answering(proxy, ApiKey.LIST_GROUPS, write):
            assert mirror.change("promote").refusals == [f"{topic}-0 still gets records at the source"]

        assert mirror.status().topics[0].state == "MIRRORING"


def test_promotion_is_refused_when_offsets_cannot_be_copied(proxied, other, topic):
    source, proxy = proxied
    source.create(topic, "a")
    with TopicMirror(proxy, other, topic) as mirror:
        mirror.follow()

        with answering(proxy, ApiKey.LIST_GROUPS, refuse):
            assert "Not copied: group offsets" in str(mirror.change("promote").refusals)

        assert mirror.status().topics[0].state == "MIRRORING"


def diverge(old, standby, topic, **settings):
    """After the records that `old` has now, it gets "cde", and `standby` gets "wxyz"."""
    with TopicMirror(old, standby, topic) as away:
        away.follow(**settings)
    old.write(topic, "cde")
    standby.write(topic, "wxyz")


def test_cut_copy_gets_no_records_until_a_failed_rewind_was_repeated(proxied, other, topic):
    old, proxy = proxied
    old.create(topic, "ab")
    diverge(old, other, topic)
    commit_offsets(old.client, topic, {(topic, 0): 5})
    with TopicMirror(other, old, topic) as mirror:
        with answering(proxy, ApiKey.LIST_GROUPS, refuse):
            mirror.begin(existing=True)
            mirror.wait(lambda status: "until its groups are rewound" in str(status), "a rewind has failed")
            assert old.read(topic) == "ab"

        mirror.wait_until_readable(topic)

        assert (old.read(topic), committed_offsets(old.client, topic)) == ("abwxyz", {(topic, 0): 2})


def test_failover_completes_the_cut_of_a_tiered_copy_and_keeps_the_shared_records(proxied, other, store, topic):
    """The remote records are cut first. Only the local cut needs the object store."""
    standby, _ = proxied
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": "1", "internal.segment.bytes": "100"}
    other.create(topic, "ab", configs=tiered)
    diverge(other, standby, topic, topic_properties_exclude=".*")
    wait_until(lambda: listed_offset(other, topic, EARLIEST_LOCAL) >= 4)
    with TopicMirror(standby, other, topic) as mirror:
        away = store.rename(store.with_name(topic))
        mirror.begin(existing=True, topic_properties_exclude=".*")
        wait_until(lambda: listed_offset(other, topic, EARLIEST) >= 4, "the remote cut has left a hole")

        mirror.change("failover")
        away.rename(store)

        mirror.wait_for_partitions(topic, "STOPPED")
        assert (other.read(topic), mirror.wait_for_events(topic)) == ("ab", [("cut", 2, 5)])


@pytest.mark.parametrize("api", [ApiKey.LIST_GROUPS, ApiKey.FETCH], ids=["groups", "records"])
def test_deleted_outgoing_mirror_does_not_repeat_an_interrupted_read(proxied, other, topic, api):
    node, proxy = proxied
    requests, is_over = [], threading.Event()

    def hold_the_first(request, ask):
        requests.append(request)
        if len(requests) == 1:
            is_over.wait(DEADLINE_S)
        return ask()

    node.create(topic, "a")
    with answering(proxy, api, hold_the_first), TopicMirror(other, node, topic) as mirror:
        mirror.begin(mirror_direction="out")
        wait_until(lambda: requests)
    is_over.set()

    assert len(requests) == 1
