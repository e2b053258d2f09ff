"""Logs all clients in to a `SecureBroker`, with all mechanisms, and with right and wrong credentials."""

from __future__ import annotations

import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from support.processes.secure_broker import ALICE, SecureBroker, kerberos_login, password_for
from support.tokens import signed_token
from support.toolchains import clients
from support.toolchains.client_process import ClientProcess, Refused
from support.toolchains.installs import SOURCES
from support.toolchains.kerberos import REALM, KerberosServer

MODULES = {
    "PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
    "SCRAM-SHA-256": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "SCRAM-SHA-512": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "OAUTHBEARER": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
}
# Not a mechanism of SASL: the client has a certificate.
CERTIFICATE = "certificate"
PYTHON_CLIENTS = ("librdkafka", "kafka-python", "aiokafka")
CLIENTS = (*PYTHON_CLIENTS, "java", "franz-go", "kafkajs")


@dataclass(frozen=True)
class Credentials:
    """Those of the user alice. If not `are_right`, the broker must refuse them."""

    mechanism: str
    are_right: bool


class Logins:
    """Each client has one process. `directory` is for the files that clients need."""

    def __init__(self, broker: SecureBroker, kerberos: KerberosServer | None, directory: Path) -> None:
        self._broker = broker
        self._kerberos = kerberos
        self._token_file = directory / "token"
        self._other_key = ec.generate_private_key(ec.SECP256R1())
        self._processes: dict[str, ClientProcess] = {}

    def outcome(self, client: str, credentials: Credentials) -> str:
        """Connect one of CLIENTS. Returns "logged in", or the error that the client reports."""
        address = self._broker.addresses["MUTUAL" if credentials.mechanism == CERTIFICATE else "SASL_SSL"]
        return self.outcome_with(client, address, self.settings(client, credentials))

    def outcome_with(self, client: str, address: str, settings: dict[str, str]) -> str:
        if client not in self._processes:
            self._processes[client] = self._start(client)
        try:
            self._processes[client].ask("cluster", bootstrap=address, settings=settings)
        except Refused as refused:
            return refused.error
        return "logged in"

    def close(self) -> None:
        for process in self._processes.values():
            process.close()

    def _start(self, client: str) -> ClientProcess:
        """Skips the test if the client cannot be installed."""
        environment = {
            **os.environ,
            "JDK_JAVA_OPTIONS": "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=" + self._token_file.as_uri(),
        }
        python = sys.executable
        if self._kerberos is not None:
            environment |= self._kerberos.environment
            environment["JDK_JAVA_OPTIONS"] += f" {self._kerberos.java_options}"
            if client == "librdkafka":
                python = self._kerberos.python
        if client in PYTHON_CLIENTS:
            return ClientProcess([python, str(SOURCES / "python" / "logins.py"), client], environment)
        return clients.start(client, environment)

    def settings(self, client: str, credentials: Credentials) -> dict[str, str]:
        if client == "java":
            return self._java(credentials)
        settings = self._common(credentials)
        if not credentials.are_right:
            # Some clients repeat failed logins.
            settings |= {"kafka-python": {"bootstrap_timeout_ms": "500"}, "kafkajs": {"retries": "1"}}.get(client, {})
        return settings

    def _common(self, credentials: Credentials) -> dict[str, str]:
        """With the names of librdkafka, which the programs of the other clients translate."""
        mechanism, broker = credentials.mechanism, self._broker
        settings = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(broker.authority)}
        if mechanism == CERTIFICATE:
            settings["security.protocol"] = "SSL"
            if credentials.are_right:
                certificate = str(broker.client_certificate)
                settings |= {"ssl.certificate.location": certificate, "ssl.key.location": certificate}
            return settings
        settings["sasl.mechanism"] = mechanism
        if mechanism == "OAUTHBEARER":
            return settings | {"token": self._token(credentials)}
        if mechanism == "GSSAPI":
            return settings | self._tickets(credentials)
        return settings | {"sasl.username": ALICE, "sasl.password": self._password(credentials)}

    def _java(self, credentials: Credentials) -> dict[str, str]:
        mechanism, broker = credentials.mechanism, self._broker
        settings = {
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(broker.authority),
        }
        if mechanism == CERTIFICATE:
            settings["security.protocol"] = "SSL"
            if credentials.are_right:
                settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(broker.client_certificate)}
            return settings
        settings["sasl.mechanism"] = mechanism
        if mechanism == "GSSAPI":
            assert self._kerberos is not None
            login = kerberos_login(self._kerberos, self._principal(credentials))
            return settings | {"sasl.jaas.config": login, "sasl.kerberos.service.name": "kafka"}
        if mechanism == "OAUTHBEARER":
            self._token_file.write_text(self._token(credentials))
            return settings | {
                "sasl.jaas.config": f"{MODULES[mechanism]} required;",
                "sasl.oauthbearer.token.endpoint.url": self._token_file.as_uri(),
                "sasl.login.callback.handler.class": (
                    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
                ),
            }
        login = f'{MODULES[mechanism]} required username="{ALICE}" password="{self._password(credentials)}";'
        return settings | {"sasl.jaas.config": login}

    def _password(self, credentials: Credentials) -> str:
        return password_for(credentials.mechanism) if credentials.are_right else "wrong"

    def _token(self, credentials: Credentials) -> str:
        now = int(time.time())
        key = self._broker.token_key if credentials.are_right else self._other_key
        return signed_token({"sub": ALICE, "iat": now, "exp": now + 600}, key)

    def _tickets(self, credentials: Credentials) -> dict[str, str]:
        assert self._kerberos is not None
        principal = self._principal(credentials)
        keytab = str(self._kerberos.keytab(principal))
        return {"sasl.kerberos.keytab": keytab, "sasl.kerberos.principal": f"{principal}@{REALM}"}

    def _principal(self, credentials: Credentials) -> str:
        """With wrong ones, the KDC knows the principal, but no rule of the broker applies to it."""
        return ALICE if credentials.are_right else "eve"
