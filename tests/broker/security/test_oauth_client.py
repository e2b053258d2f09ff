"""Commands log in with OAUTHBEARER: with a token from a file, or from an identity provider."""

from __future__ import annotations

import json
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import pytest
from support.processes.secure_broker import ALICE, SecureBroker
from support.tokens import signed_token

from millstream.broker.security.oauth_client import CLIENT_ID, CLIENT_SECRET, SCOPE, login_options
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow
MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"


class Provider(BaseHTTPRequestHandler):
    """Gives a token to the client `mirror`."""

    token = ""

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        is_known = self.headers["Authorization"] == f"Basic {b64encode(b'mirror:secret').decode()}"
        is_right = is_known and form == {"grant_type": ["client_credentials"], "scope": ["kafka"]}
        self.send_response(200 if is_right else 401)
        self.end_headers()
        self.wfile.write(json.dumps({"access_token": self.token, "expires_in": 600}).encode())

    def log_message(self, *arguments: object) -> None:
        pass


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureBroker]:
    with SecureBroker(tmp_path_factory.mktemp("broker")) as running:
        yield running


@pytest.fixture
def provider(broker: SecureBroker) -> Iterator[str]:
    now = int(time.time())
    Provider.token = signed_token({"sub": ALICE, "iat": now, "exp": now + 600}, broker.token_key)
    server = HTTPServer(("127.0.0.1", 0), Provider)
    threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}/token"
    server.shutdown()
    server.server_close()


def list_topics(broker: SecureBroker, directory: Path, url: str, options: str = "", settings: str = "") -> int:
    config = directory / "client.properties"
    config.write_text(
        f"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.jaas.config={MODULE} required {options};\n"
        f"sasl.oauthbearer.token.endpoint.url={url}\n"
        f"ssl.truststore.location={broker.authority}\nssl.truststore.type=PEM\n{settings}"
    )
    return run(["topics", "list", "-b", broker.addresses["SASL_SSL"], "--command-config", str(config)])


def test_token_comes_from_an_identity_provider(
    broker: SecureBroker, provider: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    login = 'clientId="mirror" clientSecret="{}" scope="kafka" extension_logicalCluster="lkc-1"'
    assert list_topics(broker, tmp_path, provider, login.format("secret")) == 0
    capfd.readouterr()
    assert list_topics(broker, tmp_path, provider, login.format("wrong")) == 1
    assert "there is no token from 127.0.0.1: HTTP status 401 Unauthorized" in capfd.readouterr().err


@pytest.mark.parametrize("options", ["", 'clientId="old" clientSecret="old" scope="old"'], ids=["alone", "both"])
def test_settings_of_kafka_4_replace_the_options_of_the_login_module(broker, provider, tmp_path, options):
    settings = f"{CLIENT_ID}=mirror\n{CLIENT_SECRET}=secret\n{SCOPE}=kafka\n"

    assert list_topics(broker, tmp_path, provider, options, settings) == 0


def test_secret_is_percent_encoded_only_if_the_setting_asks_for_it():
    settings = {CLIENT_SECRET: "a:b c"}

    assert login_options(settings, {}) == {"clientSecret": "a:b c"}
    assert login_options({**settings, "sasl.oauthbearer.header.urlencode": "true"}, {}) == {"clientSecret": "a%3Ab+c"}


def test_settings_for_assertions_get_a_warning(caplog):
    login_options({"sasl.oauthbearer.assertion.private.key.passphrase": "hidden"}, {})

    assert "sasl.oauthbearer.assertion.private.key.passphrase" in caplog.text
    assert "hidden" not in caplog.text


def test_token_comes_from_a_file(
    broker: SecureBroker, provider: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "token"
    assert list_topics(broker, tmp_path, file.as_uri()) == 1
    assert "there is no token from its file" in capfd.readouterr().err
    file.write_text(f"{Provider.token}\n")
    assert list_topics(broker, tmp_path, file.as_uri()) == 0
    file.write_text("e30.e30.e30")
    assert list_topics(broker, tmp_path, file.as_uri()) == 1
    assert "failed" in capfd.readouterr().err
