"""Certificates and users for a local cluster that is started with `--secure`, or whose tests need logins.

    DIRECTORY/security/authority.pem       the certificate that clients trust
    DIRECTORY/security/node.pem            key and certificate of all nodes
    DIRECTORY/security/client.properties   client settings, with the password
    DIRECTORY/security/passwords.json      the passwords of the users that were created with the cluster
    DIRECTORY/security/users/NAME.*        the settings of each user: `.properties` for Java, `.json` for librdkafka

Nodes identify each other by certificate on the controller listener, and log in as the user `node` on the other one.
`admin` and `node` are super users. If the set-up file of a test declares such a name, ours gets the prefix `test-`.
"""

from __future__ import annotations

import datetime
import ipaddress
import json
from collections.abc import Mapping
from pathlib import Path

from millstream.broker.cluster import write_first_users
from millstream.broker.platform.data_directory import write_private
from millstream.broker.text.properties import escape_value
from millstream.broker.tools.cli.cluster.setup_needs import SetupNeeds, random_password
from millstream.broker.tools.cli.settings_for_tests import USERS_DIRECTORY, user_file_name
from millstream.wal import OsFilesystem

CLIENT, NODE = "admin", "node"
MECHANISM = "SCRAM-SHA-512"
VALID_DAYS = 3650


class LocalSecurity:
    """The security files of a local cluster. A restarted cluster keeps its certificates and passwords."""

    def __init__(self, directory: Path, needs: SetupNeeds) -> None:
        self._directory = (directory / "security").resolve()
        self._users_directory = directory / USERS_DIRECTORY
        self.client_settings = self._directory / "client.properties"
        self._passwords_path = self._directory / "passwords.json"
        own = [f"test-{name}" if name in needs.users else name for name in (CLIENT, NODE)]
        self._passwords: dict[str, str] = (
            json.loads(self._passwords_path.read_text())
            if self._passwords_path.exists()
            else {user: random_password() for user in (*own, *sorted(needs.other_users))}
        )
        self._client, self._node = list(self._passwords)[:2]
        # The password and the mechanism of each user.
        self._logins = {**{user: (password, MECHANISM) for user, password in self._passwords.items()}, **needs.users}

    def write_files(self, bootstrap: str) -> None:
        """Write the client settings. For a new cluster, also write the certificates and passwords."""
        self._users_directory.mkdir(parents=True, exist_ok=True)
        if not self._passwords_path.exists():
            _make_certificates(self._directory)
            write_private(self._passwords_path, json.dumps(self._passwords))
        _write_properties(self.client_settings, self._java_settings(self._client))
        address = {"bootstrap.servers": bootstrap}
        for user, (password, _) in self._logins.items():
            registry = {"basic.auth.credentials.source": "USER_INFO", "basic.auth.user.info": f"{user}:{password}"}
            path = self._users_directory / user_file_name(user)
            _write_properties(Path(f"{path}.properties"), address | self._java_settings(user) | registry)
            write_private(Path(f"{path}.json"), json.dumps(address | self._librdkafka_settings(user)))

    @property
    def passwords(self) -> dict[str, str]:
        """Those of the users that were created with the cluster, for `MECHANISM`."""
        return self._passwords

    @property
    def librdkafka_settings(self) -> dict[str, str]:
        """The content of client.properties, with librdkafka's keys."""
        return self._librdkafka_settings(self._client)

    def _librdkafka_settings(self, user: str) -> dict[str, str]:
        password, mechanism = self._logins[user]
        return {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": mechanism,
            "sasl.username": user,
            "sasl.password": password,
            "ssl.ca.location": str(self._directory / "authority.pem"),
        }

    def _java_settings(self, user: str) -> dict[str, str]:
        return {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": self._logins[user][1],
            "sasl.jaas.config": self._login_module(user),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self._directory / "authority.pem"),
        }

    def _login_module(self, user: str) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        name, password = (json.dumps(each, ensure_ascii=False) for each in (user, self._logins[user][0]))
        return f"{module} required username={name} password={password};"

    def node_settings(self, client_port: int, controller_port: int) -> Mapping[str, str]:
        return {
            "listeners": f"SASL_SSL://127.0.0.1:{client_port},CONTROLLER://127.0.0.1:{controller_port}",
            "listener.security.protocol.map": "SASL_SSL:SASL_SSL,CONTROLLER:SSL",
            "ssl.keystore.location": str(self._directory / "node.pem"),
            "ssl.truststore.location": str(self._directory / "authority.pem"),
            "listener.name.controller.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": ",".join(sorted({mechanism for _, mechanism in self._logins.values()})),
            "sasl.mechanism.inter.broker.protocol": MECHANISM,
            # Only has an effect with authorizer.class.name. A node's principal is its SCRAM user on the SASL_SSL
            # listener, and the name in its certificate on the CONTROLLER listener.
            "super.users": f"User:{self._client};User:{self._node};User:CN={NODE}",
            f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config": self._login_module(self._node),
        }

    def add_users(self, data_directory: Path) -> None:
        """Create the users with the cluster, if it is new."""
        if not data_directory.exists():
            write_first_users(OsFilesystem(), str(data_directory), self._passwords, [MECHANISM])


def _write_properties(path: Path, settings: Mapping[str, str]) -> None:
    write_private(path, "".join(f"{key}={escape_value(value)}\n" for key, value in settings.items()))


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
