"""Promotions, failbacks and deletions of a mirror when something happens in the middle of them."""

import asyncio
import threading
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from support.mirrors import NAME
from support.mirrors.on_threads import TopicMirror
from support.mirrors.proxy import Proxied, proxy_listeners
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.tiering.offsets import listed_offset
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.extensions.mirrors.commands import producer_pauses
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.incoming.rewinder import Rewinder
from millstream.broker.health.node import NodeState
from millstream.broker.wire.mirror_commands import AlterMirror
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.messages.groups import ListGroupsResponse
from millstream.protocol.messages.list_offsets import EARLIEST, EARLIEST_LOCAL, LATEST


@pytest.fixture(scope="module")
def proxied(tmp_path_factory):
    """A node, and a proxy through which it also reaches itself."""
    node = ThreadNode(tmp_path_factory.mktemp("proxied"))
    internal, advertised = free_ports(2)
    node.settings |= proxy_listeners(int(node.bootstrap.rpartition(":")[2]), internal, advertised)
    node.settings["inter.broker.listener.name"] = "PROXY"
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
        "schema.registry.enable": "true",
        "schema.registry.port": str(free_ports(1)[0]),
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


@contextmanager
def registry_that_hides_its_schemas():
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(200 if self.path == "/mode" else 403)
            self.end_headers()
            self.wfile.write(b"{}")

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_promotion_is_refused_until_the_source_is_quiet_and_offsets_and_schemas_are_copied(proxied, other, topic):
    source, proxy = proxied

    def write(request, ask):
        source.write(topic, "b")
        return ask()

    source.create(topic, "a")
    with registry_that_hides_its_schemas() as url, TopicMirror(proxy, other, topic) as mirror:
        mirror.follow(schema_registry_url="")
        with answering(proxy, ApiKey.LIST_GROUPS, write):
            assert mirror.change("promote").refusals == [f"{topic}-0 still gets records at the source"]

        mirror.send(AlterMirror(NAME, {"schema.registry.url": url}))
        mirror.wait_until_readable(topic)
        with answering(proxy, ApiKey.LIST_GROUPS, refuse):
            refusals = str(mirror.change("promote").refusals)
        assert "Not copied: group offsets" in refusals
        assert "Not copied: schemas" in refusals

        assert mirror.status().topics[0].state == "MIRRORING"


def test_promotion_is_refused_until_a_group_that_cannot_be_read_is_excluded(proxied, other, topic):
    source, proxy = proxied

    def deny(request, ask):
        response = ask()
        for group in response.groups:
            group.error_code = ErrorCode.GROUP_AUTHORIZATION_FAILED
        return response

    source.create(topic, "a")
    commit_offsets(source.client, topic, {(topic, 0): 1})
    with answering(proxy, ApiKey.OFFSET_FETCH, deny), TopicMirror(proxy, other, topic) as mirror:
        mirror.follow(schema_registry_url="")

        assert "groups.exclude" in str(mirror.change("promote").refusals)
        assert mirror.sync().is_partial

        mirror.send(AlterMirror(NAME, {"groups.exclude": topic}))
        mirror.stop("promote", topic)


def test_promotion_waits_for_a_slow_producer_before_it_copies_offsets(proxied, other, topic, monkeypatch):
    monkeypatch.setattr(producer_pauses, "ASKING_S_MAX", DEADLINE_S)
    source, proxy = proxied
    times = []

    def write_after_the_search_for_pauses(request, ask):
        times.append(request.topics[0].partitions[0].timestamp)
        if max(times) > 0 and times[-1] == LATEST:
            source.write(topic, "b")
        return ask()

    source.create(topic)
    with TopicMirror(proxy, other, topic) as mirror:
        mirror.follow(schema_registry_url="")
        now_ms = time.time_ns() // 1_000_000
        for age_s in (59, 40, 21, 2, -17):  # the last one is ahead, in case this machine is busy
            source.write(topic, "a", timestamp=now_ms - 1000 * age_s)
        mirror.wait_until_readable(topic)

        with (
            answering(proxy, ApiKey.LIST_OFFSETS, write_after_the_search_for_pauses),
            answering(proxy, ApiKey.LIST_GROUPS, refuse),
        ):
            assert mirror.change("promote").refusals == [f"{topic}-0 still gets records at the source"]


def diverge(old, standby, topic, **settings):
    """After the records that `old` has now, it gets "cde", and `standby` gets "wxyz"."""
    with TopicMirror(old, standby, topic) as away:
        away.follow(schema_registry_url="", **settings)
    old.write(topic, "cde")
    standby.write(topic, "wxyz")


def test_cut_copy_gets_no_records_until_a_failed_rewind_was_repeated(proxied, other, topic):
    old, proxy = proxied
    old.create(topic, "ab")
    diverge(old, other, topic)
    commit_offsets(old.client, topic, {(topic, 0): 5})
    with TopicMirror(other, old, topic) as mirror:
        with answering(proxy, ApiKey.LIST_GROUPS, refuse):
            mirror.begin(existing=True, schema_registry_url="")
            mirror.wait(lambda status: "until its groups are rewound" in str(status), "a rewind has failed")
            assert old.read(topic) == "ab"

        mirror.wait_until_readable(topic)

        assert (old.read(topic), committed_offsets(old.client, topic)) == ("abwxyz", {(topic, 0): 2})


@pytest.mark.parametrize(
    ("served", "serves", "gives_up"),
    [(False, True, False), (True, False, False), (True, True, True)],
    ids=["starts", "stops", "runs"],
)
def test_only_a_running_node_gives_up_a_rewind_when_it_cannot_connect(proxied, topic, caplog, served, serves, gives_up):
    node, proxy = proxied
    node.create(topic)
    commit_offsets(node.client, topic, {(topic, 0): 1})
    services = replace(node.services, state=NodeState(serves_clients=served))
    copy = MirroredPartition(services.partitions.find(topic, 0), 0, services.partitions)

    def disconnect(request, ask):
        services.state.serves_clients = serves
        raise ConnectionResetError

    with answering(proxy, ApiKey.API_VERSIONS, disconnect), suppress(KafkaError):
        asyncio.run(Rewinder(services).rewind(copy))

    assert (copy.is_rewound, "groups may skip new records" in caplog.text) == (gives_up, gives_up)


@pytest.fixture
def failback(proxied, other, topic):
    """The mirror of a tiered topic, before its creation. The object store has "abcd", and the source "abwxyz"."""
    standby, _ = proxied
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": "1", "internal.segment.bytes": "100"}
    other.create(topic, "ab", configs=tiered)
    diverge(other, standby, topic, topic_properties_exclude=".*")
    wait_until(lambda: listed_offset(other, topic, EARLIEST_LOCAL) >= 4)
    with TopicMirror(standby, other, topic) as mirror:
        yield mirror


def test_failover_completes_the_cut_of_a_tiered_copy_and_keeps_the_shared_records(failback, other, store, topic):
    """The remote records are cut first. Only the local cut needs the object store."""
    away = store.rename(store.with_name(topic))
    failback.begin(existing=True, topic_properties_exclude=".*", schema_registry_url="")
    wait_until(lambda: listed_offset(other, topic, EARLIEST) >= 4, "the remote cut has left a hole")

    failback.change("failover")
    away.rename(store)

    failback.wait_for_partitions(topic, "STOPPED")
    assert (other.read(topic), failback.wait_for_events(topic)) == ("ab", [("cut", 2, 5)])


def test_tiered_copy_reports_its_cut_first_and_then_deletes_like_its_source(failback, proxied, other, topic):
    """A crash can leave any of these images. Only the report makes the next leader complete the cut."""
    (source, _), metadata, images = proxied, other.services.metadata, []
    topic_id = metadata.image.topic(topic).topic_id
    metadata.subscribe(lambda _, image: images.append(image))

    failback.follow(existing=True, topic_properties_exclude=".*", schema_registry_url="")
    source.delete_before(topic, 1)

    first_cut = next(image for image in images if image.remote_logs[topic_id, 0].end_offset == 2)
    assert first_cut.mirror_topics[topic_id].partition(0).has_reported_cut(2, 5)
    wait_until(lambda: metadata.image.remote_logs[topic_id, 0].start_offset == 1, "later leaders know the start")
    assert other.read(topic) == "bwxyz"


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
        mirror.begin(mirror_direction="out", schema_registry_url="")
        wait_until(lambda: requests)
    is_over.set()

    assert len(requests) == 1
