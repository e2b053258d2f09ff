"""Keys and certificates as people have them in files and environment variables."""

from __future__ import annotations

import ssl

import pytest

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.security.tls import client_context, server_context, used_certificates
from millstream.broker.tools.cli.cluster.local_security import LocalSecurity
from millstream.broker.tools.cli.cluster.setup_needs import SetupNeeds


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """A directory with node.pem and authority.pem."""
    directory = tmp_path_factory.mktemp("cluster")
    LocalSecurity(directory, SetupNeeds()).write_files("localhost:1")
    return directory / "security"


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: text.encode(),
        lambda text: text.replace("\n", " ").encode(),
        lambda text: text.replace("\n", r"\n").encode(),
        lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        lambda text: b"\xef\xbb\xbf# Beh\xf6rde\r\n" + text.encode() + "# настройки".encode("cp1251"),
    ],
    ids=["plain", "one-line", "escaped", "utf-16", "comments"],
)
def test_certificates_are_found_in_every_form(files, saved, tmp_path):
    node, authority = tmp_path / "node.pem", tmp_path / "authority.pem"
    node.write_bytes(saved((files / "node.pem").read_text()))
    authority.write_bytes(saved((files / "authority.pem").read_text()))
    settings = {
        "ssl.keystore.location": str(node),
        "ssl.truststore.location": str(authority),
        "ssl.client.auth": "required",
    }
    security = BrokerConfig.from_properties(settings).security_of("SSL").settings

    assert server_context(security).cert_store_stats()["x509"] == 1
    assert client_context(security).cert_store_stats()["x509"] == 1


def test_one_line_can_be_a_setting(files):
    text = (files / "node.pem").read_text().replace("\n", " ")
    settings = {"ssl.keystore.key": text, "ssl.keystore.certificate.chain": text}

    security = BrokerConfig.from_properties(settings).security_of("SSL").settings

    assert server_context(security)
    assert used_certificates(security)


def test_authority_can_be_a_binary_certificate(files, tmp_path):
    file = tmp_path / "authority.cer"
    file.write_bytes(ssl.PEM_cert_to_DER_cert((files / "authority.pem").read_text()))
    settings = BrokerConfig.from_properties({"ssl.truststore.location": str(file)}).security_of("SSL").settings

    assert client_context(settings).cert_store_stats()["x509"] == 1


def test_damaged_authority_is_refused(files, tmp_path):
    file = tmp_path / "authority.pem"
    file.write_text((files / "authority.pem").read_text().replace("MII", "ÄÖÜ"))
    settings = BrokerConfig.from_properties({"ssl.truststore.location": str(file)}).security_of("SSL").settings

    with pytest.raises(ConfigError, match="has no certificates"):
        client_context(settings)


def test_missing_half_of_a_key_store_is_named(files, tmp_path):
    def refusal(text):
        (tmp_path / "node.pem").write_text(text)
        config = BrokerConfig.from_properties({"ssl.keystore.location": str(tmp_path / "node.pem")})
        with pytest.raises(ConfigError) as caught:
            server_context(config.security_of("SSL").settings)
        return str(caught.value)

    certificate = (files / "authority.pem").read_text()
    key = (files / "node.pem").read_text().partition("-----BEGIN CERTIFICATE")[0]

    assert "there is no private key" in refusal(certificate)
    assert "there is no certificate" in refusal(key)
    assert "belongs to another certificate" in refusal(key + certificate)
