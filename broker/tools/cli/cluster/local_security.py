"""Certificates and a user for a local cluster that is started with `--secure`.

    DIRECTORY/security/authority.pem       the certificate that clients trust
    DIRECTORY/security/node.pem            key and certificate of all nodes
    DIRECTORY/security/client.properties   client settings, with the password
    DIRECTORY/security/passwords.json      the passwords of both users

Nodes identify each other by certificate on the controller listener, and log in as the user `node` on the other one.
"""

from __future__ import annotations

import datetime
import ipaddress
import json
import secrets
from collections.abc import Mapping
from pathlib import Path

from millstream.broker.cluster import write_first_users
from millstream.broker.platform.data_directory import write_private
from millstream.wal import OsFilesystem

CLIENT, NODE = "admin", "node"
MECHANISM = "SCRAM-SHA-512"
VALID_DAYS = 3650
PASSWORD_BYTES = 15


class LocalSecurity:
    """The security files of a local cluster. A restarted cluster keeps its certificates and passwords."""

    def __init__(self, directory: Path) -> None:
        self._directory = (directory / "security").resolve()
        self.client_settings = self._directory / "client.properties"
        self._passwords_path = self._directory / "passwords.json"
        self._passwords: dict[str, str] = (
            json.loads(self._passwords_path.read_text())
            if self._passwords_path.exists()
            else {user: secrets.token_urlsafe(PASSWORD_BYTES) for user in (CLIENT, NODE)}
        )

    def write_files(self) -> None:
        """Write the client settings. For a new cluster, also write the certificates and passwords."""
        if not self._passwords_path.exists():
            self._directory.mkdir(parents=True, exist_ok=True)
            _make_certificates(self._directory)
            write_private(self._passwords_path, json.dumps(self._passwords))
        lines = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": MECHANISM,
            "sasl.jaas.config": self._login_module(CLIENT),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self._directory / "authority.pem"),
        }
        write_private(self.client_settings, "".join(f"{key}={value}\n" for key, value in lines.items()))

    @property
    def passwords(self) -> Mapping[str, str]:
        return self._passwords

    @property
    def librdkafka_settings(self) -> dict[str, str]:
        """The content of client.properties, with librdkafka's keys."""
        return {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": MECHANISM,
            "sasl.username": CLIENT,
            "sasl.password": self._passwords[CLIENT],
            "ssl.ca.location": str(self._directory / "authority.pem"),
        }

    def _login_module(self, user: str) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        return f'{module} required username="{user}" password="{self._passwords[user]}";'

    def node_settings(self, client_port: int, controller_port: int) -> Mapping[str, str]:
        return {
            "listeners": f"SASL_SSL://127.0.0.1:{client_port},CONTROLLER://127.0.0.1:{controller_port}",
            "listener.security.protocol.map": "SASL_SSL:SASL_SSL,CONTROLLER:SSL",
            "ssl.keystore.location": str(self._directory / "node.pem"),
            "ssl.truststore.location": str(self._directory / "authority.pem"),
            "listener.name.controller.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": MECHANISM,
            "sasl.mechanism.inter.broker.protocol": MECHANISM,
            # Only has an effect with authorizer.class.name. A node's principal is its SCRAM user on the SASL_SSL
            # listener, and the name in its certificate on the CONTROLLER listener.
            "super.users": f"User:{CLIENT};User:{NODE};User:CN={NODE}",
            f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config": self._login_module(NODE),
        }

    def add_users(self, data_directory: Path) -> None:
        """Create the users with the cluster, if it is new."""
        if not data_directory.exists():
            write_first_users(OsFilesystem(), str(data_directory), self._passwords, [MECHANISM])


def _make_certificates(directory: Path) -> None:
    # Imported late: this takes longer than the rest of the start.
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
    from cryptography.x509.oid import NameOID

    now = datetime.datetime.now(datetime.UTC)
    authority = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Millstream local cluster")])
    authority_key, node_key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())

    def builder(name: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
        return (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(authority)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(hours=1))
            .not_valid_after(now + datetime.timedelta(days=VALID_DAYS))
        )

    root = builder(authority, authority_key).add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    identifier = x509.SubjectKeyIdentifier.from_public_key(authority_key.public_key())
    root = root.add_extension(usage, critical=True).add_extension(identifier, critical=False)
    names = [x509.DNSName("localhost"), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
    node = builder(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, NODE)]), node_key)
    node = node.add_extension(x509.SubjectAlternativeName(names), critical=False).add_extension(
        x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False
    )
    key = node_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    certificate = node.sign(authority_key, SHA256()).public_bytes(Encoding.PEM)
    write_private(directory / "node.pem", (key + certificate).decode())
    write_private(directory / "authority.pem", root.sign(authority_key, SHA256()).public_bytes(Encoding.PEM).decode())
