"""Logins of all clients with all mechanisms, and Kafka's own tools for users and delegation tokens.

MILLSTREAM_TEST_SECURE_KAFKA=1 runs these tests against Apache Kafka, to compare what clients see. It does not
answer a Kerberos principal that it refuses, so there the clients time out."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ScramMechanism
from support.processes.secure_broker import ALICE, SecureBroker
from support.toolchains.kafka_tools import KafkaTools
from support.toolchains.kerberos import KerberosServer
from support.toolchains.logins import CERTIFICATE, CLIENTS, MODULES, Credentials, Logins
from support.toolchains.secure_kafka import SecureKafka

pytestmark = pytest.mark.toolchain

# The error of each client for wrong credentials, as with Apache Kafka.
REFUSED = {
    "librdkafka": "_AUTHENTICATION",
    "kafka-python": "KafkaTimeoutError",
    "aiokafka": "KafkaConnectionError",
    "java": "SASL_AUTHENTICATION_FAILED",
    "franz-go": "SASL_AUTHENTICATION_FAILED",
    "kafkajs": "KafkaJSSASLAuthenticationError",
}
# Where it is another one than for a wrong password.
REFUSED_WITH = {
    ("librdkafka", CERTIFICATE): "_TRANSPORT",
    ("aiokafka", "OAUTHBEARER"): "NodeNotReadyError",
    ("java", CERTIFICATE): "INVALID_CONFIG",
    ("franz-go", "OAUTHBEARER"): "*errors.errorString",
    ("franz-go", CERTIFICATE): "*tls.permanentError",
    ("kafkajs", "OAUTHBEARER"): "KafkaJSNumberOfRetriesExceeded",
    ("kafkajs", CERTIFICATE): "KafkaJSNumberOfRetriesExceeded",
}
WITH_KERBEROS = ("librdkafka", "kafka-python", "aiokafka", "java")


@pytest.fixture(scope="module")
def kerberos(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KerberosServer | None]:
    """None if it cannot be installed. Only the tests of GSSAPI are skipped then."""
    try:
        server = KerberosServer(tmp_path_factory.mktemp("kerberos"))
    except pytest.skip.Exception:
        yield None
        return
    with server:
        yield server


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory, kerberos: KerberosServer | None) -> Iterator[SecureBroker]:
    kind = SecureKafka if os.environ.get("MILLSTREAM_TEST_SECURE_KAFKA") else SecureBroker
    with kind(tmp_path_factory.mktemp("secure"), kerberos) as broker:
        yield broker


@pytest.fixture(scope="module")
def logins(
    tmp_path_factory: pytest.TempPathFactory, secure: SecureBroker, kerberos: KerberosServer | None
) -> Iterator[Logins]:
    running = Logins(secure, kerberos, tmp_path_factory.mktemp("logins"))
    yield running
    running.close()


@pytest.fixture(scope="module")
def admin(secure: SecureBroker) -> AdminClient:
    return AdminClient({"bootstrap.servers": secure.addresses["PLAINTEXT"]})


def check(logins: Logins, client: str, mechanisms: Iterable[str]) -> None:
    outcomes, expected = {}, {}
    for mechanism in mechanisms:
        right, wrong = (Credentials(mechanism, are_right) for are_right in (True, False))
        outcomes[mechanism] = logins.outcome(client, right), logins.outcome(client, wrong)
        expected[mechanism] = "logged in", REFUSED_WITH.get((client, mechanism), REFUSED[client])
    assert outcomes == expected


@pytest.mark.parametrize("client", CLIENTS)
def test_client_logs_in_and_reports_wrong_credentials(logins: Logins, client: str) -> None:
    check(logins, client, (*MODULES, CERTIFICATE))


@pytest.mark.parametrize("client", WITH_KERBEROS)
def test_client_logs_in_with_kerberos(logins: Logins, kerberos: KerberosServer | None, client: str) -> None:
    if kerberos is None:
        pytest.skip("needs a Kerberos server, which micromamba installs")
    check(logins, client, ["GSSAPI"])


def test_java_client_logs_in_with_a_delegation_token(
    secure: SecureBroker, logins: Logins, kafka_tools: KafkaTools, tmp_path: Path
) -> None:
    config = tmp_path / "alice.properties"
    settings = logins.settings("java", Credentials("SCRAM-SHA-512", are_right=True))
    config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    address = secure.addresses["SASL_SSL"]
    tokens = ("kafka-delegation-tokens", "--bootstrap-server", address, "--command-config", str(config))
    created = kafka_tools.run(*tokens, "--create", "--max-life-time-period", "-1")
    token_id, password = created.lines[-1].split()[:2]
    login = f'{MODULES["SCRAM-SHA-512"]} required username="{token_id}" password="{password}" tokenauth="true";'
    settings["sasl.jaas.config"] = login
    assert logins.outcome_with("java", address, settings) == "logged in"
    kafka_tools.run(*tokens, "--renew", "--hmac", password, "--renew-time-period", "-1")
    assert token_id in kafka_tools.run(*tokens, "--describe", "--owner-principal", f"User:{ALICE}").output
    kafka_tools.run(*tokens, "--expire", "--hmac", password, "--expiry-time-period", "-1")
    assert logins.outcome_with("java", address, settings) == "SASL_AUTHENTICATION_FAILED"


def test_kafka_configs_manages_users(
    secure: SecureBroker, logins: Logins, admin: AdminClient, kafka_tools: KafkaTools, tmp_path: Path
) -> None:
    config = tmp_path / "admin.properties"
    settings = logins.settings("java", Credentials("SCRAM-SHA-512", are_right=True))
    config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    server = ["--bootstrap-server", secure.addresses["SASL_SSL"], "--command-config", str(config)]
    carol = ["--entity-type", "users", "--entity-name", "carol"]
    added = "SCRAM-SHA-256=[iterations=8192,password=x]"
    kafka_tools.run("kafka-configs", *server, "--alter", "--add-config", added, *carol)
    (credential,) = admin.describe_user_scram_credentials(["carol"])["carol"].result(20).scram_credential_infos
    assert (credential.mechanism, credential.iterations) == (ScramMechanism.SCRAM_SHA_256, 8192)
    kafka_tools.run("kafka-configs", *server, "--alter", "--delete-config", "SCRAM-SHA-256", *carol)
    with pytest.raises(KafkaException, match="does not exist"):
        admin.describe_user_scram_credentials(["carol"])["carol"].result(20)
