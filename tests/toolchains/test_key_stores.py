"""Key and trust stores that Java's keytool makes."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.security.key_stores import StoreError, keys_in, trust_store_in
from millstream.broker.security.tls import client_context, server_context, used_certificates

STORE_PASSWORD, KEY_PASSWORD = "of-the-store", "of-the-key"
pytestmark = pytest.mark.toolchain


def keytool(*arguments: str) -> bytes:
    if shutil.which("keytool") is None:
        pytest.skip("needs keytool, which is part of Java")
    return subprocess.run(["keytool", *arguments], check=True, capture_output=True).stdout


def make_store(path: Path, kind: str) -> Path:
    options = ["-storetype", kind, "-keystore", str(path), "-storepass", STORE_PASSWORD]
    if kind == "JKS":
        options += ["-keypass", KEY_PASSWORD]
    keytool("-genkeypair", "-alias", "broker", "-keyalg", "EC", "-dname", "CN=localhost", *options)
    return path


@pytest.mark.parametrize("kind", ["JKS", "PKCS12"])
def test_stores_of_keytool_can_be_used(kind: str, tmp_path: Path) -> None:
    store = make_store(tmp_path / "keystore.jks", kind)
    certificate, trusted = tmp_path / "broker.pem", tmp_path / "truststore.jks"
    content = store.read_bytes()
    certificate.write_text(keys_in(content, password=STORE_PASSWORD, key_password=KEY_PASSWORD)[0].chain)
    assert trust_store_in(content, password=STORE_PASSWORD) == certificate.read_text(), "it is a trust store, too"
    options = ["-storetype", kind, "-keystore", str(trusted), "-storepass", STORE_PASSWORD]
    keytool("-importcert", "-noprompt", "-alias", "ca", "-file", str(certificate), *options)
    settings = {
        "ssl.keystore.location": str(store),
        "ssl.keystore.password": STORE_PASSWORD,
        "ssl.key.password": KEY_PASSWORD if kind == "JKS" else STORE_PASSWORD,
        "ssl.truststore.location": str(trusted),
        "ssl.truststore.password": STORE_PASSWORD,
        "ssl.client.auth": "required",
    }
    security = BrokerConfig.from_properties(settings).security_of("SSL").settings
    for context in (server_context(security), client_context(security)):
        assert context.cert_store_stats()["x509"] == 1
    wrong = BrokerConfig.from_properties(settings | {"ssl.keystore.password": "wrong"}).security_of("SSL").settings
    with pytest.raises(ConfigError, match=f"the password of this {kind} store is wrong"):
        server_context(wrong)
    for end in range(0, len(content), 100):
        with pytest.raises(StoreError):
            keys_in(content[:end], password=None, key_password=KEY_PASSWORD)


@pytest.mark.parametrize("kind", ["JKS", "PKCS12"])
def test_each_side_gets_its_key_from_a_store_with_two(kind: str, tmp_path: Path) -> None:
    store = str(tmp_path / "keys")
    options = ["-storetype", kind, "-keystore", store, "-storepass", STORE_PASSWORD, "-keypass", STORE_PASSWORD]
    for usage in ("serverAuth", "clientAuth"):
        keytool(
            "-genkeypair", "-alias", usage, "-keyalg", "EC", "-dname", f"CN={usage}", "-ext", f"EKU={usage}", *options
        )
    config = BrokerConfig.from_properties({"ssl.keystore.location": store, "ssl.keystore.password": STORE_PASSWORD})

    used = used_certificates(config.security_of("SSL").settings)

    assert [each.subject for each in used] == ["CN=serverAuth", "CN=clientAuth"]
