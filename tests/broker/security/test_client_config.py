"""Client settings from a file, for librdkafka."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.network.certificates import Identity, write_key_store

from millstream.broker.config import ConfigError
from millstream.broker.security.client_config import librdkafka_settings, read_client_config


def test_settings_of_kafka_are_translated_for_librdkafka(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    store = write_key_store(tmp_path / "store.pem", own := Identity())
    file.write_text(
        f"ssl.truststore.location={store}\nssl.keystore.location={store}\nssl.endpoint.identification.algorithm=\n"
        "security.protocol=sasl_ssl\nsasl.mechanism=PLAIN\n"
        'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";\n'
    )

    assert librdkafka_settings(str(file)) == {
        "security.protocol": "SASL_SSL",
        "ssl.ca.pem": own.pem,
        "ssl.certificate.pem": own.pem,
        "ssl.key.pem": own.key_pem,
        "ssl.endpoint.identification.algorithm": "none",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "a",
        "sasl.password": "b",
    }


def test_kerberos_is_refused_for_librdkafka(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text("security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI\n")

    with pytest.raises(ConfigError, match=r"librdkafka can only be used with sasl\.mechanism PLAIN"):
        librdkafka_settings(str(file))


def test_blanks_around_values_are_ignored(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text("\ufeffsecurity.protocol = PLAINTEXT \nsasl.mechanism=PLAIN\t\n")

    assert librdkafka_settings(str(file)) == {"security.protocol": "PLAINTEXT"}


def test_settings_without_effect_are_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    login = (
        'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";'
    )
    file = tmp_path / "client.properties"
    file.write_text(login)
    assert read_client_config(str(file)).new_login is None
    assert "has no security.protocol" in caplog.text

    file.write_text(f"security.protocol=SASL_PLAINTEXT\n{login}")
    with pytest.raises(ConfigError, match=r"set sasl\.mechanism"):
        read_client_config(str(file))
