"""A broker with all kinds of listeners, their certificates, and a user for every mechanism."""

from __future__ import annotations

import json
from pathlib import Path

import trustme
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from jwt.algorithms import ECAlgorithm

from millstream.broker.cluster import write_first_users
from millstream.wal import OsFilesystem
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.toolchains.kerberos import REALM, KerberosServer

ALICE, PASSWORD = "alice", "a,b=c;pässword"
PLAIN_USERS = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{ALICE}="{PASSWORD}";'
SCRAM_PASSWORD = "tr0ub4dor"
SERVICE = "kafka/127.0.0.1"
SCRAM = ("SCRAM-SHA-256", "SCRAM-SHA-512")


class SecureBroker(BrokerProcess):
    """`addresses`: by listener name. All but MUTUAL have the name of their security protocol."""

    def __init__(self, directory: Path, kerberos: KerberosServer | None = None) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        names = ("PLAINTEXT", "SASL_PLAINTEXT", "SSL", "SASL_SSL", "MUTUAL")
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in zip(names, free_ports(len(names)), strict=True)}
        self.authority = directory / "authority.pem"
        self.certificate = directory / "broker.pem"
        self.client_certificate = directory / "client.pem"
        authority = trustme.CA()
        authority.cert_pem.write_to_path(self.authority)
        write_certificate(authority.issue_cert("127.0.0.1"), self.certificate)
        client = authority.issue_cert("client", common_name="Bob", organization_name="Sales, Inc.")
        write_certificate(client, self.client_certificate)
        key = ec.generate_private_key(ec.SECP256R1())
        self.token_key = key
        keys = directory / "keys.json"
        keys.write_text(json.dumps({"keys": [ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": "one"}]}))
        settings = {
            "sasl.oauthbearer.jwks.endpoint.url": keys.as_uri(),
            "sasl.oauthbearer.allow.unverified.issuer": "true",
            "listeners": ",".join(f"{name}://{address}" for name, address in self.addresses.items()),
            "listener.security.protocol.map": ",".join(
                f"{name}:{'SSL' if name == 'MUTUAL' else name}" for name in names
            ),
            "ssl.keystore.location": str(self.certificate),
            "ssl.truststore.location": str(self.authority),
            "listener.name.mutual.ssl.client.auth": "required",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": PLAIN_USERS,
            "delegation.token.secret.key": "of-the-cluster",
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": PLAIN_USERS,
        }
        if kerberos is not None:
            settings["sasl.enabled.mechanisms"] += ",GSSAPI"
            settings["sasl.kerberos.service.name"] = "kafka"
            settings["sasl.kerberos.principal.to.local.rules"] = f"RULE:[1:$1@$0]({ALICE}@.*)s/@.*//"
            settings["listener.name.sasl_plaintext.gssapi.sasl.jaas.config"] = kerberos_login(kerberos, SERVICE)
            settings["listener.name.sasl_ssl.gssapi.sasl.jaas.config"] = kerberos_login(kerberos, SERVICE)
        super().__init__(directory, settings)
        if kerberos is not None:
            self.environment = kerberos.environment

    def start(self) -> SecureBroker:
        self.add_users()
        super().start()
        return self

    def add_users(self) -> None:
        """Before the first start."""
        if not self.data_directory.exists():
            write_first_users(OsFilesystem(), str(self.data_directory), {ALICE: SCRAM_PASSWORD}, SCRAM)


def write_certificate(issued: trustme.LeafCert, path: Path) -> None:
    """Java only reads keys in the format PKCS 8."""
    key = load_pem_private_key(issued.private_key_pem.bytes(), None)
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    path.write_bytes(pem + b"".join(part.bytes() for part in issued.cert_chain_pems))


def kerberos_login(kerberos: KerberosServer, principal: str) -> str:
    """The JAAS string for a principal with a keytab."""
    return (
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
        f'keyTab="{kerberos.keytab(principal)}" principal="{principal}@{REALM}";'
    )


def password_for(mechanism: str) -> str:
    return PASSWORD if mechanism == "PLAIN" else SCRAM_PASSWORD
