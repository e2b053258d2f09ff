"""Keys and tokens come from a provider that fails at times, or has a certificate of a private authority."""

import asyncio
import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm
from support.network.canned_http import answer, serving
from support.network.served import until
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient
from support.tokens import signed_token

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.event_loop.background import in_worker
from millstream.broker.network.login_settings import own_login_step
from millstream.broker.node.token_keys import UNKNOWN_KEY_REFRESH_S, TokenKeySource
from millstream.broker.security.login import LoginFailed
from millstream.broker.security.oauth_client import OAuthClient, TokenSource
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.sasl import SaslHandshakeRequest

KEYS = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("old", "new")}
LOGIN = {"clientId": "mirror", "clientSecret": "secret"}
TOKEN = answer(b'{"access_token": "a", "expires_in": 100}')
BUSY = answer(status="503 Service Unavailable")


@pytest.fixture(autouse=True)
def without_proxy(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")


def published(name):
    return answer(json.dumps({"keys": [ECAlgorithm.to_jwk(KEYS[name].public_key(), True) | {"kid": name}]}).encode())


def keys_of(server, options=dict):
    config = BrokerConfig.from_properties({"sasl.oauthbearer.jwks.endpoint.url": server.url})
    return closing(TokenKeySource(config.security_of("PLAINTEXT").settings, options, loop=asyncio.get_running_loop()))


def accepts(source, name):
    try:
        source.keys.identify(signed_token({"sub": "a", "iat": 1, "exp": 2**33}, KEYS[name], kid=name))
    except LoginFailed:
        return False
    return True


@pytest.mark.parametrize("failure", [BUSY, b"", answer(b"<html>")], ids=["busy", "closed", "no keys"])
def test_failed_download_is_repeated_without_a_further_login(failure):
    async def scenario():
        with serving(BUSY, published("old"), failure, published("new")) as server, keys_of(server) as source:
            assert not accepts(source, "new")
            await until(lambda: not accepts(source, "old"))
            assert accepts(source, "new")

    asyncio.run(scenario())


def test_unknown_keys_cause_one_download_in_each_interval():
    async def scenario():
        loop = asyncio.get_running_loop()
        with serving(published("old"), published("new"), published("old")) as server, keys_of(server) as source:
            started_s, real_time = loop.time(), loop.time
            await until(lambda: accepts(source, "new"))
            loop.time = lambda: started_s
            for _ in range(50):
                assert not accepts(source, "old")
                await asyncio.to_thread(int)
            assert len(server.requests) == 2
            loop.time = lambda: real_time() + UNKNOWN_KEY_REFRESH_S
            await until(lambda: not accepts(source, "new"))

    asyncio.run(scenario())


def test_private_authority_is_trusted_only_when_the_login_module_names_it(tmp_path):
    authority, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    options = {"ssl.truststore.location": str(tmp_path / "ca.pem"), "ssl.truststore.type": "PEM"}
    options["ssl.enabled.protocols"] = "TLSv1.2,TLSv1.1,TLSv1"

    async def download():
        with pytest.raises(ConfigError, match=r"add ssl\.truststore\.location"):
            keys_of(server)
        with keys_of(server, lambda: options) as source:
            assert accepts(source, "old")

    with serving(published("old"), TOKEN, tls=tls) as server:
        asyncio.run(download())
        with pytest.raises(LoginFailed, match=r"add ssl\.truststore\.location"):
            TokenSource(server.url, LOGIN).token()
        assert TokenSource(server.url, LOGIN | options).token() == "a"


def test_request_for_a_token_is_repeated_when_the_provider_is_busy():
    with serving(answer(status="429 Too Many Requests"), b"", TOKEN) as server:
        assert TokenSource(server.url, LOGIN).token() == "a"


def test_token_is_used_until_it_expires_when_its_renewal_fails():
    now_s = 0
    with serving(TOKEN, *[answer(status="404 Not Found")] * 2) as server:
        source = TokenSource(server.url, LOGIN, lambda: now_s)
        source.token()
        now_s = 95
        assert (source.token(), source.token(), len(server.requests)) == ("a", "a", 2)
        now_s = 100
        with pytest.raises(LoginFailed, match="Not Found"):
            source.token()


@pytest.mark.exhaustive
def test_node_serves_clients_while_it_waits_for_its_first_keys(tmp_path):
    plain, sasl = (f"127.0.0.1:{port}" for port in free_ports(2))

    def mechanisms():
        with RawClient(sasl) as client:
            return client.call(SaslHandshakeRequest(mechanism="OAUTHBEARER"), version=1).mechanisms

    with socket.create_server(("127.0.0.1", 0)) as provider:
        provider.settimeout(60)
        settings = {
            "listeners": f"PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "sasl.oauthbearer.jwks.endpoint.url": f"http://127.0.0.1:{provider.getsockname()[1]}",
            "sasl.oauthbearer.expected.issuer": "https://id",
        }
        with BrokerProcess(tmp_path, settings):
            change = "listener.name.sasl_plaintext.sasl.enabled.mechanisms=OAUTHBEARER"
            assert run(["configs", "alter", "broker", "1", "--set", change, "-b", plain]) == 0

            for response in (BUSY, published("old")):
                with provider.accept()[0] as download:
                    download.recv(4096)
                    assert mechanisms() == ["SCRAM-SHA-256"]
                    download.sendall(response)

            asyncio.run(until(lambda: mechanisms() == ["OAUTHBEARER"]))


def test_login_of_a_node_leaves_the_shared_threads_free_while_it_waits_for_a_token():
    async def log_in(provider):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        client = OAuthClient(TokenSource(f"http://127.0.0.1:{provider.getsockname()[1]}", LOGIN), "node")
        login = asyncio.create_task(own_login_step(client, client.first))
        await asyncio.sleep(0)
        with (await in_worker(provider.accept))[0] as request:
            request.sendall(TOKEN)
            return await login

    with socket.create_server(("127.0.0.1", 0)) as provider:
        assert b"auth=Bearer a" in asyncio.run(log_in(provider))
