"""Client settings from a file, with the keys of Java or of librdkafka."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.network.certificates import Identity, write_key_store

from millstream.broker.config import ConfigError
from millstream.broker.security.client_config import (
    client_security,
    client_settings,
    librdkafka_settings,
    portable_settings,
    read_client_config,
)
from millstream.broker.text.properties import escape_value

LOGIN = 'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";'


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


@pytest.mark.parametrize("form", ["location", "pem"])
def test_file_of_librdkafka_keeps_its_certificate(tmp_path, form):
    own, file = Identity(), tmp_path / "client.conf"
    texts, lines = {"ca": own.pem, "certificate": own.pem, "key": own.key_pem}, ["security.protocol=ssl"]
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
        lines.append(f"ssl.{name}.{form}={tmp_path / name if form == 'location' else escape_value(text)}")
    file.write_text("\n".join(lines))

    assert librdkafka_settings(str(file)).items() >= {(f"ssl.{name}.pem", text) for name, text in texts.items()}
    assert portable_settings(str(file))["ssl.keystore.key"] == own.key_pem


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (LOGIN, "has no security.protocol"),
        ("ssl.ca.location=ca.pem", "has no security.protocol"),
        (f"security.protocol=SASL_PLAINTEXT\n{LOGIN}", "set sasl.mechanism"),
        ("security.protocol=ssl\nssl.certificate.pem=text", "set ssl.key.location"),
        ("security.protocol=ssl\nssl.keystore.key=text", "set ssl.certificate.location"),
        ("security.protocol=ssl\nssl.key.location=missing.key", "missing.key cannot be read"),
        ("security.protocol=ssl\nssl.ca.location=missing.pem", "ssl.ca.location: missing.pem cannot be read"),
        ("security.protocol=ssl\nssl.crl.location=revoked.pem", "ssl.crl.location is not supported"),
        ("security.protocol=sasl_plaintext\nsasl.kerberos.keytab=a", "sasl.kerberos.keytab is not supported"),
    ],
)
def test_file_is_refused_when_its_login_would_be_dropped(tmp_path, lines, reason):
    (file := tmp_path / "client.properties").write_text(lines)

    with pytest.raises(ConfigError, match=reason):
        read_client_config(str(file))


@pytest.mark.parametrize(
    "lines",
    [
        f"security.protocol=PLAINTEXT\n{LOGIN}\nssl.key.location=missing.key\nssl.crl.location=revoked.pem",
        "ssl.endpoint.identification.algorithm=https\nsasl.jaas.config=\nlinger.ms=5",
        "ssl.truststore.type=PEM\nssl.keystore.type=PKCS12\nssl.truststore.password=changeit\nssl.keystore.location=",
        "ssl.ca.location=probe",
    ],
)
def test_file_without_tls_and_login_may_have_unused_settings(tmp_path, lines):
    (file := tmp_path / "client.properties").write_text(lines)

    security = read_client_config(str(file))

    assert (security.context, security.new_login) == (None, None)


def test_directory_of_authorities_counts_with_the_files_that_openssl_trusts(tmp_path):
    first, second, other = Identity(), Identity(), Identity()
    (folder := tmp_path / "certs").mkdir()
    (file := tmp_path / "client.conf").write_text(f"security.protocol=ssl\nssl.ca.location={folder}")
    (folder / "other.pem").write_text(other.pem)
    with pytest.raises(ConfigError, match="openssl rehash"):
        read_client_config(str(file))

    (folder / "first.pem").write_text(first.pem)
    (folder / "0a1b2c3d.0").symlink_to("first.pem")
    (folder / "0a1b2c3d.1").write_text(second.pem)
    (folder / "ffffffff.0").symlink_to("removed.pem")

    assert read_client_config(str(file)).context.cert_store_stats()["x509"] == 2
    assert librdkafka_settings(str(file))["ssl.ca.pem"].split() == (first.pem + second.pem).split()
    assert portable_settings(str(file))["ssl.truststore.certificates"].split() == (first.pem + second.pem).split()


def test_probe_stands_for_the_authorities_of_the_system(tmp_path, monkeypatch):
    (system := tmp_path / "system.pem").write_text(Identity().pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(system))
    (file := tmp_path / "client.conf").write_text("security.protocol=ssl\nssl.ca.location=probe")

    assert read_client_config(str(file)).context.cert_store_stats()["x509"] == 1
    assert portable_settings(str(file)) == {"security.protocol": "SSL"}


def test_kafkas_tools_ignore_a_login_without_a_protocol(caplog):
    assert client_settings(None, {"sasl.username": "a"}, like_kafka=True)["security.protocol"] == "PLAINTEXT"
    assert "has no security.protocol" in caplog.text


# --- placeholders, and the JAAS file in KAFKA_OPTS ---

PLAIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
PROVIDERS = {"config.providers": "env, secrets,dir,vault"} | {
    f"config.providers.{name}.class": f"org.apache.kafka.common.config.provider.{kind}ConfigProvider"
    for name, kind in {"env": "EnvVar", "secrets": "File", "dir": "Directory", "vault": "Vault"}.items()
}


@pytest.fixture
def password_from(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHOP_PASSWORD", "open-sesame")
    Path("shop.properties").write_bytes(b"\xef\xbb\xbfpassword=open-sesame\r\n")
    Path("password").write_text("open-sesame\n")
    login = PLAIN | {"sasl.username": "shop"}
    return lambda text, settings: client_settings(None, login | settings | {"sasl.password": text})["sasl.password"]


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        ("${env:SHOP_PASSWORD}", {}),
        ("${env:SHOP_PASSWORD}", {"config.providers.env.param.allowlist.pattern": "^SHOP_.*"}),
        ("${secrets:shop.properties:password}", {"config.providers.secrets.param.allowed.paths": "/nowhere,."}),
        ("${dir:.:password}", {"group.id": "${vault:shop:group}"}),
    ],
)
def test_placeholder_is_filled_by_its_provider(password_from, text, limit):
    assert password_from(text, PROVIDERS | limit) == "open-sesame"


@pytest.mark.parametrize(
    ("text", "settings", "cause"),
    [
        ("${env:SHOP_PASSWORD}", {}, "needs env in config.providers"),
        ("${secrets:shop.properties:password}", PROVIDERS | {"config.providers": "env"}, "needs secrets in"),
        ("${env:OTHER}", PROVIDERS, "OTHER is not set"),
        ("${env:OTHER:open-sesame}", PROVIDERS, "no default"),
        ("${env:SHOP_PASSWORD}", PROVIDERS | {"config.providers.env.param.allowlist.pattern": "SHOP"}, "not allow"),
        ("${secrets:shop.properties:other}", PROVIDERS, "does not contain the key other"),
        ("${secrets:shop.properties}", PROVIDERS, "a colon and a key"),
        ("${dir:.:other}", PROVIDERS, "other cannot be read"),
        ("${dir:.:password}", PROVIDERS | {"config.providers.dir.param.allowed.paths": "/nowhere"}, "not allow"),
        ("${vault:shop:password}", PROVIDERS, "vault.class must be one of"),
    ],
)
def test_placeholder_without_a_value_is_never_sent_as_the_password(password_from, text, settings, cause):
    with pytest.raises(ConfigError, match=cause) as refused:
        password_from(text, settings)

    assert "sasl.password" in str(refused.value) and "open-sesame" not in str(refused.value)


def test_line_break_at_the_end_of_a_secret_is_no_part_of_a_quoted_password(password_from):
    assert password_from('"${dir:.:password}"', PROVIDERS) == '"open-sesame"'


@pytest.mark.parametrize("text", ["a${b}", "${x:y}z", "${env"])
def test_password_that_only_resembles_a_placeholder_is_kept(password_from, text):
    assert password_from(text, PROVIDERS) == password_from(text, {}) == text


def test_login_comes_from_the_jaas_file_unless_the_settings_have_one(tmp_path, monkeypatch):
    package = "org.apache.kafka.common.security"
    (tmp_path / "jaas.conf").write_text(
        f'KafkaServer {{ {package}.plain.PlainLoginModule required username="node" password="x"; }};\n'
        f'KafkaClient {{ {package}.scram.ScramLoginModule required username="scram" password="x";\n'
        f'  {package}.plain.PlainLoginModule required username="plain" password="x"; }};\n'
    )
    monkeypatch.setenv("KAFKA_OPTS", f"-Xmx1g -Djava.security.auth.login.config={tmp_path}/jaas.conf")

    def user(settings):
        return client_security(client_settings(None, PLAIN | settings), "").user

    assert user({}) == "plain"
    assert user({"sasl.mechanism": "SCRAM-SHA-512"}) == "scram"
    assert user({"sasl.jaas.config": LOGIN.partition("=")[2]}) == "a"
    assert user({"sasl.username": "own", "sasl.password": "x"}) == "own"


@pytest.fixture
def with_jaas_file(tmp_path, monkeypatch):
    def read(password, prefix="", settings=PLAIN):
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        (tmp_path / "jaas.conf").write_text(f'KafkaClient {{ {module} required username="a" password="{password}"; }};')
        monkeypatch.setenv("KAFKA_OPTS", f"-Djava.security.auth.login.config={prefix}{tmp_path}/jaas.conf")
        return client_security(client_settings(None, settings), "")

    return read


@pytest.mark.parametrize("prefix", ["=", "file:", "file://"])
def test_jaas_file_can_be_named_in_javas_other_ways(with_jaas_file, prefix):
    assert with_jaas_file("a$b${c", prefix).user == "a"


def test_system_property_in_the_jaas_file_is_never_sent_as_the_password(with_jaas_file):
    with pytest.raises(ConfigError, match=r"jaas\.conf: password has \$\{\.\.\.\}, which only Java"):
        with_jaas_file("${shop.password}")


def test_password_in_the_settings_is_not_overruled_by_the_jaas_file(with_jaas_file):
    with pytest.raises(ConfigError, match="set both"):
        with_jaas_file("x", settings=PLAIN | {"sasl.password": "own"})


def test_missing_password_is_asked_for_by_the_key_that_fits_the_user():
    with pytest.raises(ConfigError, match=r"set both sasl\.username and sasl\.password"):
        client_security(PLAIN | {"sasl.username": "shop"}, "kcat.conf")
