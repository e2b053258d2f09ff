"""Certificates of a running node follow their files and settings."""

from __future__ import annotations

import asyncio
import dataclasses
import os
import ssl
from pathlib import Path

import pytest
import trustme
from support.log import batch
from support.network.served import LIMITS, until
from support.processes.raw_client import RawClient
from support.processes.secure_broker import SecureBroker

from millstream.broker.config import BrokerConfig, ConfigError, DynamicConfig
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.metadata import EMPTY_IMAGE, MetadataPublisher
from millstream.broker.network import Dispatcher, Listener
from millstream.broker.node.security import NodeSecurity
from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import SALT_BYTES, SCRAM_MECHANISMS, ScramClient, credential_of
from millstream.broker.security.tls import server_context
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

SCRAM = "SCRAM-SHA-512"


async def started(security: NodeSecurity) -> Listener:
    loop, clock = asyncio.get_running_loop(), SystemClock()
    slices = Slices(loop, now_ms=clock.monotonic_ms)
    dispatcher = Dispatcher({}, None, clock=clock, loop=loop, end_of_iteration=EndOfIteration(loop), slices=slices)
    security.load()
    _, tls_rules = security.rules_of("SSL")
    listener = Listener("SSL", "127.0.0.1", 0, dispatcher=dispatcher, limits=LIMITS, loop=loop, tls_rules=tls_rules)
    security.keep_current(listener, "SSL")
    await listener.bind()
    await listener.start()
    return listener


def issue(authority: trustme.CA, *hosts: str, name: str = "broker") -> bytes:
    """A key and its certificate."""
    return authority.issue_cert(
        *hosts, common_name=name, organization_name="o", organization_unit_name="u"
    ).private_key_and_cert_chain_pem.bytes()


async def trusts(listener: Listener, authority: trustme.CA) -> bool:
    """Whether a client that trusts only `authority` can connect."""
    context = ssl.create_default_context()
    authority.configure_trust(context)
    try:
        _, writer = await asyncio.open_connection("127.0.0.1", listener.port, ssl=context)
    except ssl.SSLCertVerificationError:
        return False
    writer.close()
    await until(lambda: not listener.connections)
    return True


def test_changed_certificate_is_used_and_a_broken_one_ignored(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    former, newer = trustme.CA(), trustme.CA()
    store = tmp_path / "broker.pem"

    async def scenario() -> None:
        store.write_bytes(issue(former, "127.0.0.1"))
        settings = {"listeners": "SSL://127.0.0.1:0", "ssl.keystore.location": str(store)}
        config = DynamicConfig(BrokerConfig.from_properties(settings))
        security = NodeSecurity(config.current, MetadataPublisher(), SystemClock())
        listener = await started(security)
        assert await trusts(listener, former)

        store.write_bytes(issue(newer, "127.0.0.1"))
        await security.check_files()
        assert [await trusts(listener, each) for each in (former, newer)] == [False, True]

        store.write_text("-----BEGIN NOTHING-----")
        await security.check_files()
        assert await trusts(listener, newer)

        other = tmp_path / "other.pem"
        other.write_bytes(issue(former, "127.0.0.1"))
        config.update(default={}, broker={"listener.name.ssl.ssl.keystore.location": str(other)})
        security.reload()
        assert await trusts(listener, former)
        await listener.stop()

    asyncio.run(scenario())
    assert "the listener SSL keeps its former certificates" in caplog.text


def test_certificate_is_tried_again_although_its_file_looks_unchanged(tmp_path, caplog):
    """As after chmod or chown. Permissions would not stop a test that runs as root."""
    former, newer = trustme.CA(), trustme.CA()
    store, renewed = tmp_path / "broker.pem", issue(newer, "127.0.0.1")
    store.write_bytes(issue(former, "127.0.0.1"))
    config = BrokerConfig.from_properties({"listeners": "SSL://127.0.0.1:0", "ssl.keystore.location": str(store)})

    async def scenario():
        security = NodeSecurity(lambda: config, MetadataPublisher(), SystemClock())
        listener = await started(security)
        for content, authority in [(b"-" * len(renewed), former)] * 2 + [(renewed, newer)]:
            store.write_bytes(content)
            os.utime(store, (0, 0))
            await security.check_files()
            assert await trusts(listener, authority)
        await listener.stop()

    asyncio.run(scenario())
    assert caplog.text.count("the listener SSL keeps its former certificates") == 1


def test_certificates_in_use_are_those_before_a_refused_renewal(tmp_path: Path) -> None:
    store = tmp_path / "broker.pem"
    authority = trustme.CA()
    store.write_bytes(issue(authority, "127.0.0.1"))
    config = BrokerConfig.from_properties({"listeners": "SSL://127.0.0.1:0", "ssl.keystore.location": str(store)})

    async def scenario() -> None:
        security = NodeSecurity(lambda: config, MetadataPublisher(), SystemClock())
        listener = await started(security)
        outgoing = security.security_of_brokers().context
        store.write_bytes(issue(authority, "127.0.0.1", name="other"))
        await security.check_files()
        assert security.security_of_brokers().context is outgoing
        assert [each.subject[:9] for each in security.certificates.used()] == ["CN=broker"]

        store.write_bytes(issue(authority, "127.0.0.1", "localhost"))
        await security.check_files()
        assert len(security.certificates.used()) == 1
        assert security.security_of_brokers().context is not outgoing
        await listener.stop()

    asyncio.run(scenario())


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "hosts", "setting"),
    [
        ("other", ("127.0.0.1", "localhost"), "ssl.allow.dn.changes"),
        ("broker", ("127.0.0.1",), "ssl.allow.san.changes"),
    ],
)
def test_certificate_for_other_names_is_only_used_if_that_is_allowed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str, hosts: tuple[str, ...], setting: str
) -> None:
    store = tmp_path / "broker.pem"

    async def is_used(allowed: str) -> bool:
        former, newer = trustme.CA(), trustme.CA()
        store.write_bytes(issue(former, "localhost", "127.0.0.1"))
        settings = {"listeners": "SSL://127.0.0.1:0", "ssl.keystore.location": str(store), setting: allowed}
        config = BrokerConfig.from_properties(settings)
        security = NodeSecurity(lambda: config, MetadataPublisher(), SystemClock())
        listener = await started(security)
        store.write_bytes(issue(newer, *hosts, name=name))
        security.reload()
        used = await trusts(listener, newer)
        await listener.stop()
        return used

    assert asyncio.run(is_used("true"))
    assert not caplog.records
    assert not asyncio.run(is_used("false"))
    assert f"if this is intended, set {setting}=true" in caplog.text


def test_certificates_of_clients_need_an_authority_of_their_own(tmp_path: Path) -> None:
    """Everybody can get a certificate from the authorities that the system trusts."""
    certificate = tmp_path / "node.pem"
    trustme.CA().issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(str(certificate))
    settings = {"listeners": "SSL://127.0.0.1:0", "ssl.keystore.location": str(certificate)}
    config = BrokerConfig.from_properties({**settings, "ssl.client.auth": "required"})
    with pytest.raises(ConfigError, match=r"needs ssl\.truststore\.location"):
        server_context(config.security_of("SSL").settings)


def test_iterations_do_not_show_whether_the_user_exists() -> None:
    """The examples of Kafka's documentation set 8192, not the smallest number."""
    alice = credential_of(SCRAM, b"salted password", bytes(SALT_BYTES), 8192)
    image = dataclasses.replace(EMPTY_IMAGE, scram_credentials={(SCRAM_MECHANISMS[SCRAM], "alice"): alice})
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": SCRAM}
    config = BrokerConfig.from_properties(settings)

    async def iterations(user: str) -> bytes:
        security = NodeSecurity(lambda: config, MetadataPublisher(image), SystemClock())
        security.load()
        rules, _ = security.rules_of("SASL_PLAINTEXT")
        assert rules is not None
        return rules.mechanisms[SCRAM]().respond(ScramClient(SCRAM, user, "x", nonce="n").first()).split(b",")[2]

    assert [asyncio.run(iterations(user)) for user in ("alice", "nobody")] == [b"i=8192"] * 2


@pytest.mark.exhaustive
@pytest.mark.slow
def test_salt_of_an_unknown_user_stays_the_same_after_a_restart(tmp_path: Path) -> None:
    """As that of a real user. Otherwise a client could find out which users exist."""
    salts = set()
    broker = SecureBroker(tmp_path)
    with broker:
        for _ in range(2):
            with RawClient(broker.addresses["SASL_PLAINTEXT"]) as client:
                client.call(SaslHandshakeRequest(mechanism="SCRAM-SHA-512"), version=1)
                first = ScramClient("SCRAM-SHA-512", "nobody", "x", nonce="n").first()
                answer = client.call(SaslAuthenticateRequest(auth_bytes=first), version=2)
            salts.add(answer.auth_bytes.split(b",")[1])
            broker.restart()
    assert len(salts) == 1


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
def test_separate_controller_needs_no_key_or_users_for_the_listener_of_the_brokers(tmp_path, protocol):
    trusted = tmp_path / "trusted.pem"
    trustme.CA().cert_pem.write_to_path(trusted)
    config = BrokerConfig.from_properties(
        {
            "node.id": "1",
            "process.roles": "controller",
            "listeners": "CONTROLLER://127.0.0.1:1",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": "1@127.0.0.1:1",
            "inter.broker.listener.name": "INSIDE",
            "listener.security.protocol.map": f"CONTROLLER:PLAINTEXT,INSIDE:{protocol}",
            "ssl.truststore.location": str(trusted),
        }
    )

    async def scenario():
        security = NodeSecurity(lambda: config, MetadataPublisher(EMPTY_IMAGE), SystemClock())
        security.load()
        former = security.certificates.in_use["INSIDE"].client

        trustme.CA().cert_pem.write_to_path(trusted)
        security.reload()

        assert security.certificates.in_use["INSIDE"].client.get_ca_certs() != former.get_ca_certs()
        assert not security.certificates.refusals

    asyncio.run(scenario())


@pytest.mark.exhaustive
def test_consumer_that_leaves_during_an_encrypted_response_causes_no_warning(tmp_path):
    asked = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=8 << 20)
    request = FetchRequest(max_wait_ms=0, min_bytes=0, topics=[FetchTopic(topic="t", partitions=[asked])])
    with SecureBroker(tmp_path) as broker, RawClient(broker.addresses["PLAINTEXT"]) as producer:
        assert run(["topics", "create", "t", "-b", broker.addresses["PLAINTEXT"]]) == 0
        for _ in range(8):
            assert producer.produce("t", batch(bytes(900_000))).error_code == 0
        context = ssl.create_default_context(cafile=broker.authority)

        for _ in range(10):
            with RawClient(broker.addresses["SSL"]) as consumer:
                consumer.socket = context.wrap_socket(consumer.socket, server_hostname="127.0.0.1")
                consumer.send(request, version=11)
                assert consumer.socket.recv(1)

        assert broker.stop() == 0
    assert " asyncio: " not in broker.log_text()
