"""Each outside service hangs in turn, and harms nothing else.

A row starts the node, lets its service hang, and returns the function that ends the hang.
"""

import json
import os
import signal
import socket
import threading
from contextlib import ExitStack
from functools import partial
from http.client import HTTPConnection

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm
from support.mirrors import Mirrored, connected
from support.network.canned_http import answer, serving
from support.processes.broker_process import BrokerProcess
from support.processes.health import warning_kinds, warnings_of
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient
from support.tiering.providers import provider_settings
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.errors import check
from millstream.broker.client.topics import create_topic
from millstream.broker.wire.requests import produce_request
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.messages.telemetry import GetTelemetrySubscriptionsRequest, PushTelemetryRequest
from millstream.protocol.records import Record, build_batch

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

# Python's pool of worker threads has at most this size.
UPLOADS = 32
TIERING = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "300",
    "remote.log.manager.copier.thread.pool.size": str(UPLOADS),
}
# Imitates a file server or a name server without root: the system calls for a path or a name wait while a file exists.
HANGING_SYSTEM = """
import os, sys, time

def wait(event, arguments):
    if event.startswith(("open", "os.", "socket.getaddrinfo")) and {subject!r} in str(arguments[:1]):
        while os.path.exists({switch!r}):
            time.sleep(0.2)

sys.addaudithook(wait)
"""


class Site(ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        [self.admin_port] = free_ports(1)
        self.node = BrokerProcess(directory / "node", {"admin.port": str(self.admin_port)})

    def start(self, settings):
        self.node.settings |= settings
        self.enter_context(self.node)

    def switch_for(self, subject):
        switch = self.directory / "hangs"
        (self.directory / "sitecustomize.py").write_text(HANGING_SYSTEM.format(subject=subject, switch=str(switch)))
        self.node.environment = os.environ | {"PYTHONPATH": str(self.directory), "no_proxy": "*"}
        return switch

    def server(self, response):
        """Returns the URL of an HTTP server, and an event. The server answers only while the event is set."""
        answers = threading.Event()
        server = self.enter_context(serving(*[response] * 1000))
        server.verify_request = lambda *_: answers.wait()
        self.callback(answers.set)
        return server.url, answers


def create_and_write(node, topic, partitions=1, configs=None):
    def send(partition):
        batch = build_batch([Record(0, 0, None, b"value")])
        request = produce_request({(topic, partition): batch}, acks=ACKS_ALL, timeout_ms=client.timeout_ms)
        response = client.leader(topic, partition).send(request, ProduceResponse, max_version=11)
        check(response.responses[0].partition_responses[0].error_code, None, about=topic)

    with connected(node.bootstrap) as client:
        create_topic(client, topic, partitions=partitions, configs=configs or {})
        for partition in range(partitions):
            client.retry(partial(send, partition))


def begin_uploads(site):
    configs = {"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": "1"}
    create_and_write(site.node, "tiered", UPLOADS, configs)


def directory(site, *, from_the_start=False):
    store = site.directory / "file-server"
    switch = site.switch_for(str(store))
    if from_the_start:
        switch.touch()
    site.start(TIERING | {"rsm.config.url": store.as_uri(), "log.retention.check.interval.ms": "300"})
    switch.touch()
    begin_uploads(site)
    return switch.unlink


def bucket(name, site):
    silent = site.enter_context(socket.create_server(("127.0.0.1", 0)))
    settings = provider_settings(name, f"http://127.0.0.1:{silent.getsockname()[1]}")
    site.start(TIERING | settings | {"log.retention.check.interval.ms": "300"})
    begin_uploads(site)


def jwks(site):
    key = ECAlgorithm.to_jwk(ec.generate_private_key(ec.SECP256R1()).public_key(), as_dict=True)
    url, answers = site.server(answer(json.dumps({"keys": [key | {"kid": "one"}]}).encode()))
    answers.set()
    site.start(
        {
            "listeners": f"PLAINTEXT://{site.node.bootstrap},SASL_PLAINTEXT://127.0.0.1:0",
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": url,
            "sasl.oauthbearer.expected.issuer": "https://id",
            "sasl.oauthbearer.jwks.endpoint.refresh.ms": "1000",
        }
    )
    answers.clear()
    return answers.set


def otlp(site, host="127.0.0.1"):
    url, answers = site.server(answer())
    site.start({"telemetry.otlp.endpoint": url.replace("127.0.0.1", host)})
    with RawClient(site.node.bootstrap) as client:
        given = client.call(GetTelemetrySubscriptionsRequest(), version=0)
        ids = {"client_instance_id": given.client_instance_id, "subscription_id": given.subscription_id}
        assert not client.call(PushTelemetryRequest(**ids, metrics=b"\x0a\x00"), version=0).error_code
    return answers.set


def name_server(site):
    site.switch_for("localhost").touch()
    otlp(site, "localhost")()


def mirror(direction, site):
    other = site.enter_context(BrokerProcess(site.directory / "other"))
    site.start({})
    create_and_write(other if direction == "in" else site.node, "copied")
    mirrored = Mirrored(other.bootstrap, site.node.bootstrap)
    mirrored.create("copied", mirror_direction=direction, request_timeout_ms="10000")
    mirrored.wait_for_partitions("copied")
    other.process.send_signal(signal.SIGSTOP)
    return partial(other.process.send_signal, signal.SIGCONT)


STORE = "remote_uploads_fail", "the store does not answer"
SERVICE = "outside_service_fails"
# How each service hangs, the kind of its warning, and words of that warning.
SERVICES = {
    "directory": (directory, *STORE),
    "s3": (partial(bucket, "s3"), *STORE),
    "jwks": (jwks, SERVICE, "(JWKS) of the listener SASL_PLAINTEXT. Cause: the server does not answer"),
    "otlp": (otlp, SERVICE, "OTLP collector. Cause: the server does not answer"),
    "mirror-source": (partial(mirror, "in"), SERVICE, "mirror main from its source"),
    "mirror-target": (partial(mirror, "out"), SERVICE, "mirror main to its target"),
    "directory-at-start": (partial(directory, from_the_start=True), *STORE),
    "gcs": (partial(bucket, "gcs"), *STORE),
    "azure": (partial(bucket, "azure"), *STORE),
    "name-server": (name_server, SERVICE, "OTLP collector. Cause: the server does not answer"),
}


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        yield site


def hang_until_reported(site, service):
    hang, kind, words = SERVICES[service]
    end_hang = hang(site)
    wait_until(lambda: any(each.kind == kind and words in each.text for each in warnings_of(site.node.bootstrap)))
    return end_hang, kind


@pytest.mark.parametrize("service", list(SERVICES))
def test_node_names_the_cause_serves_a_new_topic_and_stops_while_a_service_hangs(site, service):
    _, kind = hang_until_reported(site, service)

    create_and_write(site.node, "new")
    metrics = HTTPConnection("127.0.0.1", site.admin_port, timeout=DEADLINE_S)
    site.callback(metrics.close)
    metrics.request("GET", "/metrics")
    assert kind.encode() in metrics.getresponse().read()
    assert site.node.stop() == 0


@pytest.mark.parametrize("service", ["otlp", "directory-at-start", "jwks", "mirror-source", "mirror-target"])
def test_warning_ends_when_the_service_answers_again(site, service):
    end_hang, kind = hang_until_reported(site, service)

    end_hang()

    wait_until(lambda: kind not in warning_kinds(site.node.bootstrap))
