"""A mirror whose source needs TLS and a login."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest
import trustme
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from support.mirrors import QUICK, Mirrored, connected, stored_batches
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer
from support.processes.ports import free_ports
from support.processes.secure_broker import (
    ALICE,
    PASSWORD,
    PLAIN_USERS,
    SCRAM_PASSWORD,
    SecureBroker,
    write_certificate,
)
from support.tokens import signed_token

import millstream
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive

MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
PLAIN = f'org.apache.kafka.common.security.plain.PlainLoginModule required username="{ALICE}" password="{PASSWORD}";'


def client_config(path: Path, source: SecureBroker, password: str) -> str:
    path.write_text(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
        f'sasl.jaas.config={MODULE} required username="{ALICE}" password="{password}";\n'
        f"ssl.truststore.location={source.authority}\nssl.truststore.type=PEM\n"
    )
    return str(path)


def test_mirror_logs_in_and_nothing_shows_its_password(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with SecureBroker(tmp_path / "source") as source, millstream.Cluster() as target:
        plain, secure = source.addresses["PLAINTEXT"], source.addresses["SASL_SSL"]
        deliver(producer(plain), "orders", [{"value": b"1"}])
        create = ["mirrors", "create", "main", "--from", secure, "-b", target.bootstrap]
        create += [argument for name, value in QUICK.items() for argument in ("--set", f"{name}={value}")]

        assert run([*create, "--command-config", client_config(tmp_path / "wrong", source, "wrong")]) == 1
        assert "the login at" in capfd.readouterr().err

        config = client_config(tmp_path / "right", source, SCRAM_PASSWORD)
        assert run([*create, "--command-config", config]) == 0
        mirrored = Mirrored(plain, target.bootstrap)
        mirrored.wait_until_copied("orders")

        (tmp_path / "source" / "authority.pem").rename(tmp_path / "elsewhere")  # the nodes have its content
        target.stop()
        target.start()
        deliver(producer(plain), "orders", [{"value": b"2"}])
        mirrored.wait_until_copied("orders")
        assert stored_batches(target.bootstrap, "orders") == stored_batches(plain, "orders")

        capfd.readouterr()
        assert run(["mirrors", "status", "main", "-b", target.bootstrap, "--json"]) == 0
        shown = capfd.readouterr().out
        assert json.loads(shown)["settings"]["sasl.jaas.config"] == "(hidden)"
        assert SCRAM_PASSWORD not in shown + target.log_tail(lines=10_000)


def test_login_with_the_permissions_of_a_consumer_is_enough(tmp_path: Path) -> None:
    """As in managed services, which show neither settings nor access control lists to everybody."""
    port, secure = free_ports(2)
    settings = {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{secure}",
        "inter.broker.listener.name": "PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": PLAIN_USERS,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    with BrokerProcess(tmp_path / "source", settings, port=port) as source, millstream.Cluster() as target:
        for topic in ("orders", "hidden"):
            create_topic(source.bootstrap, topic)
            deliver(producer(source.bootstrap), topic, [{"value": b"1"}, {"value": b"2"}])
        acls = ["acls", "create", "--allow", f"User:{ALICE}", "--operation", "read", "--topic", "orders"]
        assert not run([*acls, "--group", "billing", "-b", source.bootstrap])
        with connected(source.bootstrap) as client:
            commit_offsets(client, "billing", {("orders", 0): 1})

        mirrored = Mirrored(f"127.0.0.1:{secure}", target.bootstrap)
        login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "PLAIN", "sasl_jaas_config": PLAIN}
        assert mirrored.create(**login).topics == ["orders"]
        mirrored.source = source.bootstrap
        mirrored.wait_until_copied("orders")
        with connected(target.bootstrap) as client:
            mirrored.wait(lambda _: committed_offsets(client, "billing") == {("orders", 0): 1}, "offsets of the group")
        hidden = {"topic settings", "group settings", "cluster-wide settings", "acls"}
        mirrored.wait(lambda found: {each.kind for each in found.skipped} == hidden, f"only {hidden} in the list")
        mirrored.stop("promote", "orders")


def test_new_password_takes_effect_without_a_restart_of_the_nodes(tmp_path: Path) -> None:
    with SecureBroker(tmp_path / "source") as source, millstream.Cluster() as target:
        plain, secure = source.addresses["PLAINTEXT"], source.addresses["SASL_SSL"]
        deliver(producer(plain), "orders", [{"value": b"1"}])
        config = client_config(tmp_path / "old", source, SCRAM_PASSWORD)
        quick = [argument for name, value in QUICK.items() for argument in ("--set", f"{name}={value}")]
        assert not run(
            ["mirrors", "create", "main", "--from", secure, "--command-config", config, *quick, "-b", target.bootstrap]
        )
        mirrored = Mirrored(plain, target.bootstrap)
        mirrored.wait_until_copied("orders")

        credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
        change = UserScramCredentialUpsertion(ALICE, credential, b"renewed")
        admin = AdminClient({"bootstrap.servers": plain})
        [done] = admin.alter_user_scram_credentials([change]).values()
        done.result(60)
        source.kill()
        source.start()
        deliver(producer(plain), "orders", [{"value": b"2"}])
        mirrored.wait(lambda found: "the login at" in found.topics[0].partitions[0].reason, "the refused login")
        assert len(stored_batches(target.bootstrap, "orders")) < len(stored_batches(plain, "orders"))

        renewed = client_config(tmp_path / "new", source, "renewed")
        assert not run(["mirrors", "alter", "main", "--command-config", renewed, "-b", target.bootstrap])
        mirrored.wait_until_copied("orders")
        assert stored_batches(target.bootstrap, "orders") == stored_batches(plain, "orders")


def test_copy_goes_on_when_the_source_has_another_address_and_certificate(tmp_path: Path) -> None:
    with SecureBroker(tmp_path / "source") as source, millstream.Cluster() as target:
        plain, secure = source.addresses["PLAINTEXT"], source.addresses["SASL_SSL"]
        deliver(producer(plain), "orders", [{"value": b"1"}])
        config = client_config(tmp_path / "old", source, SCRAM_PASSWORD)
        create = ["mirrors", "create", "main", "--from", secure, "--command-config", config, "-b", target.bootstrap]
        assert not run(create)
        mirrored = Mirrored(plain, target.bootstrap)
        mirrored.wait_until_copied("orders")

        source.stop()
        moved = f"127.0.0.1:{free_ports(1)[0]}"
        source.settings["listeners"] = source.settings["listeners"].replace(secure, moved)
        authority = trustme.CA()
        authority.cert_pem.write_to_path(source.authority)
        write_certificate(authority.issue_cert("127.0.0.1"), source.certificate)
        source.start()
        deliver(producer(plain), "orders", [{"value": b"2"}])

        config = client_config(tmp_path / "new", source, SCRAM_PASSWORD)
        assert not run(
            ["mirrors", "alter", "main", "--from", moved, "--command-config", config, "-b", target.bootstrap]
        )
        mirrored.wait_until_copied("orders")
        assert stored_batches(target.bootstrap, "orders") == stored_batches(plain, "orders")


def test_mirror_logs_in_with_a_token_that_another_program_writes(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """As with Amazon MSK and its signer."""
    token = tmp_path / "token"
    settings = {"sasl.oauthbearer.token.endpoint.url": token.as_uri()}
    with SecureBroker(tmp_path / "source") as source, millstream.Cluster(settings=settings) as target:
        now = int(time.time())
        claims = {"sub": ALICE, "iat": now, "exp": now + 600}
        token.write_text(signed_token(claims, source.token_key))
        deliver(producer(source.addresses["PLAINTEXT"]), "orders", [{"value": b"1"}])
        config = tmp_path / "client.properties"
        config.write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n"
            f"sasl.oauthbearer.token.endpoint.url={token.as_uri()}\n"
            f"ssl.truststore.location={source.authority}\nssl.truststore.type=PEM\n"
        )
        create = ["mirrors", "create", "main", "--from", source.addresses["SASL_SSL"], "-b", target.bootstrap]
        assert not run([*create, "--command-config", str(config)])
        Mirrored(source.addresses["PLAINTEXT"], target.bootstrap).wait_until_copied("orders")
        other = (tmp_path / "password").as_uri()
        alter = ["mirrors", "alter", "main", "--set", f"sasl.oauthbearer.token.endpoint.url={other}"]
        assert run([*alter, "-b", target.bootstrap]) == 1
        assert "that the configuration of each node names" in capfd.readouterr().err
