"""The HTTP clients for threads and for the event loop, and what their callers choose about proxies and redirects."""

from __future__ import annotations

import asyncio
import socket
import ssl
import subprocess
import sys
from base64 import b64decode
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.network.canned_http import answer, serving

from millstream.broker.client.errors import ClientError
from millstream.broker.client.node_control import call_node
from millstream.broker.client.registry import RegistryClient, RegistryRefused
from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.network.http_client import exchange
from millstream.broker.node.token_keys import DOCUMENT_BYTES_MAX, TokenKeySource
from millstream.broker.platform.blocking_http import FAILURES, REDIRECTS_MAX, HttpClient, ResponseTooLarge, reason_of
from millstream.broker.security.login import LoginFailed
from millstream.broker.security.oauth_client import TokenSource

TIMEOUT_S = 30.0
CLIENT = HttpClient(timeout_s=TIMEOUT_S)
FOLLOWING = HttpClient(timeout_s=TIMEOUT_S, follows_redirects=True)
LOGIN = {"clientId": "mirror", "clientSecret": "secret"}
CHUNKS = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n"


def redirect(url, status=302):
    return answer(status=f"{status} Moved", header=f"Location: {url}")


FRAMINGS = {"length": answer(b"hello"), "chunks": CHUNKS, "until closed": b"HTTP/1.0 200 OK\r\n\r\nhello"}


@pytest.fixture(autouse=True)
def no_proxy_of_this_machine(monkeypatch):
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


def get(url, bytes_max=100, client=CLIENT):
    with client.request("GET", url) as response:
        return response.status, response.read(bytes_max)


def get_on_event_loop(url, bytes_max=100):
    address = ("127.0.0.1", int(url.rpartition(":")[2]))
    return asyncio.run(exchange(address, "GET", "/", headers={"Host": "127.0.0.1"}, response_bytes_max=bytes_max))


@pytest.mark.parametrize("fetch", [get, get_on_event_loop])
@pytest.mark.parametrize("framing", FRAMINGS)
def test_content_is_read_up_to_the_limit(fetch, framing):
    with serving(FRAMINGS[framing], FRAMINGS[framing]) as server:
        assert fetch(server.url, 5) == (200, b"hello")
        with pytest.raises((ResponseTooLarge, OSError), match="too large"):
            fetch(server.url, 4)


@pytest.mark.parametrize("fetch", [get, get_on_event_loop])
@pytest.mark.parametrize(
    "sent", [b"", b"SSH-2.0\r\n\r\n", CHUNKS[:-9], answer(b"hello")[:-1], answer(b"later", "503 Busy")[:-5]]
)
def test_broken_response_is_a_failure(fetch, sent):
    with serving(sent) as server, pytest.raises(FAILURES):
        fetch(server.url)


def test_refusal_has_its_status_headers_and_content():
    refusal = answer(b"later", "503 Busy", "Retry-After: 7")
    with serving(refusal) as server, CLIENT.request("GET", server.url) as response:
        assert (response.status, response.headers["retry-after"], response.read(5)) == (503, "7", b"later")
        with pytest.raises(OSError, match="HTTP Error 503: Busy"):
            response.require_success()


def test_silent_server_and_closed_port_are_explained():
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(FAILURES) as waited:
            get(url, client=HttpClient(timeout_s=0.05))
    with pytest.raises(FAILURES) as refused:
        get(url)
    assert [reason_of(waited.value), reason_of(refused.value)] == ["timed out", "Connection refused"]


def test_file_is_read_up_to_the_limit(tmp_path):
    (file := tmp_path / "a b").write_bytes(b"hello")
    assert get(file.as_uri(), 5) == (200, b"hello")
    with pytest.raises(ResponseTooLarge):
        get(file.as_uri(), 4)


def test_certificate_of_the_server_is_checked():
    authority = trustme.CA()
    own, trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("127.0.0.1").configure_cert(own)
    authority.configure_trust(trusting)
    with serving(answer(b"[1]"), tls=own) as server:
        with pytest.raises(ClientError, match=r"does not answer: \[SSL: CERTIFICATE_VERIFY_FAILED"):
            RegistryClient(server.url, timeout_s=TIMEOUT_S, tls=None).get("/subjects/a/versions")
        assert RegistryClient(server.url, timeout_s=TIMEOUT_S, tls=trusting).get("/subjects/a/versions") == [1]


@pytest.mark.parametrize("checks_name", [True, False])
def test_name_is_checked_as_the_context_says_and_brokers_are_not_offered_http(checks_name):
    authority = trustme.CA()
    own, trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("other.test").configure_cert(own)
    own.set_alpn_protocols(["http/1.1"])
    authority.configure_trust(trusting)
    trusting.check_hostname = checks_name
    with serving(answer(), answer(), tls=own) as server:
        with pytest.raises(ssl.SSLError, match="mismatch") if checks_name else nullcontext():
            get(server.url, client=HttpClient(timeout_s=TIMEOUT_S, tls=trusting))
        plain = socket.create_connection(("127.0.0.1", server.server_port))
        with trusting.wrap_socket(plain, server_hostname="other.test") as connection:
            assert connection.selected_alpn_protocol() is None


def test_redirect_never_leaves_https():
    authority = trustme.CA()
    own, trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("127.0.0.1").configure_cert(own)
    authority.configure_trust(trusting)
    client = HttpClient(timeout_s=TIMEOUT_S, tls=trusting, follows_redirects=True)
    with serving() as plain, serving(redirect("/keys"), redirect(plain.url), tls=own) as server:
        assert get(server.url, client=client) == (302, b"{}")
        assert (len(server.requests), plain.requests) == (2, [])


def test_authority_of_the_system_needs_no_key_usage(tmp_path, monkeypatch):
    """From Python 3.13 on, the default context refuses such an authority, which `openssl req` creates."""
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=company")
    now, day = datetime.now(UTC), timedelta(days=1)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, SHA256())
        .public_bytes(Encoding.PEM)
    )
    authority = trustme.CA.from_pem(certificate, key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    own = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(own)
    (tmp_path / "ca.pem").write_bytes(certificate)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    with serving(answer(b"hello"), tls=own) as server:
        assert get(server.url) == (200, b"hello")


def test_authorities_of_the_system_are_loaded_once(tmp_path, monkeypatch):
    authority, own = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(own)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    with serving(answer(), answer(), tls=own) as server:
        assert get(server.url) == (200, b"{}")
        (tmp_path / "ca.pem").write_text("")
        assert get(server.url, client=FOLLOWING) == (200, b"{}")


@pytest.mark.parametrize("status", [301, 302, 303])
def test_redirect_is_followed_without_headers_and_body(status):
    with serving(answer(b"there")) as other, serving(redirect(other.url, status)) as server:
        with FOLLOWING.request("POST", server.url, headers={"Authorization": "secret"}, body=b"secret") as response:
            assert response.read(5) == b"there"
        assert (server.requests[0].headers["Authorization"], server.requests[0].body) == ("secret", b"secret")
        assert (other.requests[0].headers["Authorization"], other.requests[0].body) == (None, b"")


def test_redirects_end_at_the_limit_and_never_lead_to_a_file(tmp_path):
    (file := tmp_path / "secret").write_bytes(b"secret")
    with serving(*[redirect(f"/{number}") for number in range(REDIRECTS_MAX + 1)], redirect(file.as_uri())) as server:
        assert get(server.url, client=FOLLOWING) == (302, b"{}")
        assert len(server.requests) == REDIRECTS_MAX + 1
        assert get(server.url, client=FOLLOWING) == (302, b"{}")


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
def test_registry_and_identity_provider_cannot_redirect(status):
    with serving() as other, serving(*[redirect(other.url, status)] * 2) as server:
        with pytest.raises(RegistryRefused, match=f"status {status}"):
            RegistryClient(server.url, timeout_s=TIMEOUT_S, tls=None, login="alice:secret").get("/subjects")
        with pytest.raises(LoginFailed, match=rf"there is no token from 127\.0\.0\.1: HTTP status {status} Moved"):
            TokenSource(server.url, LOGIN).token()
        assert not other.requests


def test_refusal_of_an_identity_provider_has_its_status_when_it_has_no_reason():
    with serving(answer(status="401 ")) as server, pytest.raises(LoginFailed, match=r": HTTP status 401$"):
        TokenSource(server.url, LOGIN).token()


def test_answer_with_too_many_levels_is_invalid():
    with serving(*[answer(b"[" * 30_000)] * 2) as server:
        with pytest.raises(RegistryRefused, match="sends no JSON data"):
            RegistryClient(server.url, timeout_s=TIMEOUT_S, tls=None, login="alice:secret").get("/subjects")
        with pytest.raises(LoginFailed, match="no valid answer"):
            TokenSource(server.url, LOGIN).token()


def keys_from(url):
    async def fetch():
        config = BrokerConfig.from_properties({"sasl.oauthbearer.jwks.endpoint.url": url})
        settings = config.security_of("PLAINTEXT").settings
        TokenKeySource(settings, loop=asyncio.get_running_loop()).close()

    asyncio.run(fetch())


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        pytest.param(answer(status="404 Not Found"), "HTTP Error 404: Not Found", id="missing"),
        pytest.param(answer(bytes(DOCUMENT_BYTES_MAX + 1)), "the document is too long", id="long"),
        pytest.param(b"SSH-2.0\r\n", "SSH-2.0", id="not HTTP"),
    ],
)
def test_source_of_keys_may_redirect_and_its_failure_is_explained(sent, reason):
    with serving(redirect("/keys"), sent) as server, pytest.raises(ConfigError, match=f"no keys from .*: {reason}"):
        keys_from(server.url)


def test_registry_gets_the_login_and_the_path_of_its_address():
    with serving(answer()) as server:
        url = server.url.replace("//", "//alice:a%40b@") + "/registry/"
        RegistryClient(url, timeout_s=TIMEOUT_S, tls=None).ask("POST", "/subjects/a%2Fb/..?deleted=true", [1])
    [request] = server.requests
    assert (request.path, request.body) == ("/registry/subjects/a%2Fb/..?deleted=true", b"[1]")
    assert request.headers["Authorization"] == "Basic YWxpY2U6YUBi"
    assert request.headers["Host"] == f"127.0.0.1:{server.server_port}"


def test_identity_provider_is_asked_through_the_proxy_unless_it_is_excluded(monkeypatch):
    with serving(answer(b'{"access_token": "a"}')) as proxy, serving(answer(b'{"access_token": "b"}')) as server:
        monkeypatch.setenv("http_proxy", proxy.url)
        assert TokenSource(f"{server.url}/token", LOGIN).token() == "a"
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        assert TokenSource(f"{server.url}/token", LOGIN).token() == "b"
    [request] = proxy.requests
    assert (request.path, request.headers["Host"]) == (f"{server.url}/token", f"127.0.0.1:{server.server_port}")
    assert request.headers["Content-Type"] == "application/x-www-form-urlencoded"
    assert request.headers["User-Agent"]


def test_proxy_for_https_sees_no_login(monkeypatch):
    with serving(answer(status="403 Forbidden")) as proxy, serving() as server:
        monkeypatch.setenv("https_proxy", proxy.url)
        with pytest.raises(LoginFailed, match="403 Forbidden"):
            TokenSource(server.url.replace("http", "https"), LOGIN).token()
    [request] = proxy.requests
    assert (request.command, request.path) == ("CONNECT", f"127.0.0.1:{server.server_port}")
    assert "Authorization" not in request.headers


@pytest.mark.parametrize("scheme", ["", "http://"])
@pytest.mark.parametrize("login", ["alice:a%40b", "alice:a/b#c?d@e", "DOMAIN\\alice:[a]", "zoë:пароль"])
def test_login_of_the_proxy_is_sent_to_it(monkeypatch, scheme, login):
    with serving(answer()) as proxy, serving() as server:
        monkeypatch.setenv("http_proxy", proxy.url.replace("http://", f"{scheme}{login}@"))
        get(server.url, client=HttpClient(timeout_s=TIMEOUT_S, uses_proxy=True))
    sent = proxy.requests[0].headers["Proxy-Authorization"].removeprefix("Basic ")
    assert b64decode(sent).decode() == login.replace("%40", "@")


def test_login_of_the_proxy_is_never_shown(monkeypatch):
    monkeypatch.setenv("http_proxy", "http://alice:secret/@127.0.0.1:no-port")
    with serving() as server, pytest.raises(FAILURES) as failure:
        get(f"{server.url}/?secret", client=HttpClient(timeout_s=TIMEOUT_S, uses_proxy=True))
    assert "secret" not in str(failure.value)


def test_registry_and_control_port_are_asked_without_the_proxy(monkeypatch):
    with serving() as proxy, serving(answer(b"[1]"), answer(b"[2]")) as server:
        monkeypatch.setenv("http_proxy", proxy.url)
        assert RegistryClient(server.url, timeout_s=TIMEOUT_S, tls=None).get("/subjects/a/versions") == [1]
        assert call_node(server.url, "POST", "/faults", {}) == [2]
        assert not proxy.requests


@pytest.mark.slow
def test_health_command_imports_no_http_library():
    code = (
        "import sys; from millstream.broker.tools.cli.health import check; "
        "print(check('127.0.0.1', int(sys.argv[1])), *{'h11', 'http.client', 'ssl'} & set(sys.modules))"
    )
    with serving(answer()) as server:
        printed = subprocess.check_output([sys.executable, "-c", code, str(server.server_port)], text=True)

    assert printed == f"The node at 127.0.0.1:{server.server_port} serves clients.\n0\n"


@pytest.mark.slow
def test_log_of_a_node_never_has_the_query_of_a_request():
    code = (
        "import logging, sys; from millstream.broker.platform.blocking_http import HttpClient\n"
        "from millstream.broker.tools.cli.node_log import log_to_stderr; log_to_stderr('DEBUG')\n"
        "with HttpClient(timeout_s=30).request('GET', sys.argv[1]) as response: logging.debug(response.status)"
    )
    with serving(answer()) as server:
        log = subprocess.check_output([sys.executable, "-c", code, f"{server.url}?secret"], stderr=subprocess.STDOUT)
    assert b"root: 200" in log and b"secret" not in log


def not_found(code):
    return answer(b'{"error_code": %d}' % code, "404 Not Found")


def test_registry_tells_a_wrong_address_from_a_missing_subject_or_feature():
    with serving(not_found(40401), not_found(404), answer(b"[]"), not_found(404), not_found(404)) as server:
        registry = RegistryClient(f"{server.url}/api", timeout_s=TIMEOUT_S, tls=None)
        assert registry.get("/subjects/a/versions") is None
        assert registry.get("/contexts") is None
        with pytest.raises(RegistryRefused, match=f"no schema registry at {server.url}/api "):
            registry.get("/subjects/a/versions")


def test_registration_that_is_not_found_is_an_error():
    with serving(not_found(40401)) as server, pytest.raises(RegistryRefused, match="status 404"):
        RegistryClient(server.url, timeout_s=TIMEOUT_S, tls=None).ask("POST", "/subjects/a/versions", {})


def test_registry_stays_with_the_first_node_of_a_list_that_answers():
    with serving(b"") as broken, serving(answer(b"[1]"), answer(b"[2]")) as server:
        urls = f"{broken.url}, {server.url}".replace("//", "//a:b,c@")
        registry = RegistryClient(urls, timeout_s=TIMEOUT_S, tls=None)

        assert [registry.get("/subjects/a/versions") for _ in range(2)] == [[1], [2]]

    assert len(broken.requests) == 1
    assert server.requests[0].headers["Authorization"] == "Basic YTpiLGM="
