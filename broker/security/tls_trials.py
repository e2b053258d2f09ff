"""Tries changed TLS settings before a node uses them, with handshakes in memory.

Each trial checks one property, and is lenient about the others. The node stands in for the other nodes, whose settings
it does not know. So a trial counts only if the former settings did better: a node need not trust its own certificate.

New settings meet only themselves, and never the former ones. All nodes may change their authority at the same time.
All settings here are results of `with_stores_read`.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache, partial

from millstream.broker.config import SecuritySettings
from millstream.broker.security.der import alternative_names_of, issuer_of, subject_of
from millstream.broker.security.key_stores import certificates_in, pem_of
from millstream.broker.security.tls import SettingsWithKeys, client_context, read_client_key, server_context
from millstream.broker.text.hosts import certificate_name

# Enough for TLS 1.2, and for TLS 1.3 with a repeated hello.
HANDSHAKE_ROUNDS = 4
# A context costs more than a handshake. Trials and listeners mostly share their settings.
CACHED_CONTEXTS_MAX = 8
_ANY_HOST = "localhost"

# Returns why the handshake has failed, or "".
Trial = Callable[[SecuritySettings], str]


@dataclass(frozen=True, slots=True)
class Uses:
    """What other nodes do with a listener's certificate. The default is for a listener that only clients use."""

    # The name at which other nodes connect to the listener. Empty if none does.
    host: str = ""
    # This node connects to the same listener of other nodes.
    connects: bool = False


def changed_identity(former: SecuritySettings, new: SecuritySettings) -> str:
    """Why the new certificate seems to be meant for another node. Empty if it has the former subject and names."""
    chains = (
        [certificates_in(each.chain) for each in new.ssl_keys] if isinstance(new, SettingsWithKeys) else [_chain(new)]
    )
    changes = [_changed_names(_chain(former)[0], chain[0], new) for chain in chains]
    return changes[0] if all(changes) else ""


def _changed_names(before: bytes, after: bytes, new: SecuritySettings) -> str:
    if subject_of(after) != subject_of(before) and not new.ssl_allow_dn_changes:
        return (
            f"the new certificate is for {subject_of(after)}, and the former one for {subject_of(before)}: if this is "
            "intended, set ssl.allow.dn.changes=true"
        )
    missing = alternative_names_of(before) - alternative_names_of(after)
    if missing and not new.ssl_allow_san_changes:
        return (
            f"the new certificate lacks the alternative names {', '.join(sorted(missing))} of the former one: if this "
            "is intended, set ssl.allow.san.changes=true"
        )
    return ""


def failed_trial(former: SecuritySettings, new: SecuritySettings, uses: Uses) -> str:
    """Which connections the new settings would prevent, and why. Empty if there are none."""
    for trial, problem in _trials(uses):
        if (failure := trial(new)) and not _failed_before(trial, failure, former):
            return problem.format(
                failure=failure,
                host=uses.host,
                keys=new.ssl_keystore_location or "the settings",
                trusted=new.ssl_truststore_location or "ssl.truststore.location",
            )
    return ""


def is_like_former_client(former: SecuritySettings, new: SecuritySettings) -> bool:
    """Whether servers that accept a client with the former settings can be expected to accept the new ones."""

    def traits(settings: SecuritySettings) -> tuple[object, ...]:
        key = read_client_key(settings)
        return (
            [issuer_of(each) for each in certificates_in(key.chain if key else "")],
            settings.ssl_truststore_certificates,
            settings.ssl_enabled_protocols,
            settings.ssl_cipher_suites,
            settings.ssl_endpoint_identification_algorithm,
        )

    return traits(new) == traits(former) and not (_as_client(replace(new, ssl_client_auth="required")) or _trusted(new))


def _trials(uses: Uses) -> Iterator[tuple[Trial, str]]:
    yield _as_server, "clients could not connect with the certificate in {keys} ({failure})"
    if uses.connects:
        yield (
            _as_client,
            "other nodes would refuse the certificate in {keys} from a client ({failure}): with ssl.client.auth, it "
            "needs the extended key usage clientAuth",
        )
    if uses.host:
        yield (
            _trusted,
            "the nodes would not trust the certificate in {keys} ({failure}): the key store needs its intermediate "
            "certificates, and {trusted} its authority",
        )
        yield (
            partial(_as_server, host=uses.host),
            "other nodes connect to {host}, which the certificate in {keys} lacks",
        )


def _failed_before(trial: Trial, failure: str, former: SecuritySettings) -> bool:
    before = trial(former)
    # The words for an untrusted certificate depend on its chain. But one that has only expired is no excuse.
    return before == failure or (trial is _trusted and bool(before) and not _as_server(former))


def _as_server(settings: SecuritySettings, host: str = "") -> str:
    lenient = replace(_trusting_itself(settings), ssl_client_auth="none")
    failure = _handshake(lenient, host=certificate_name(host))
    return "" if failure and host.endswith(".") and not _handshake(lenient, host=host) else failure


def _as_client(settings: SecuritySettings) -> str:
    return _handshake(_trusting_itself(settings), checks_server=False)


def _trusted(settings: SecuritySettings) -> str:
    return _handshake(replace(settings, ssl_client_auth="none"))


def _trusting_itself(settings: SecuritySettings) -> SecuritySettings:
    """The settings with a trust store that fits the key store: the intermediate authority, or else the certificate.

    The rest of the chain is left out. Peers may have their own copies of it, such as a renewed root."""
    if isinstance(settings, SettingsWithKeys):
        return replace(settings, ssl_truststore_certificates="".join(each.chain for each in settings.ssl_keys))
    own, *others = _chain(settings)
    intermediates = [each for each in others if issuer_of(each) != subject_of(each) == issuer_of(own)]
    return replace(
        settings,
        ssl_keystore_certificate_chain=pem_of([own]),
        ssl_truststore_certificates=pem_of(intermediates or [own]),
    )


def _handshake(settings: SecuritySettings, *, host: str = "", checks_server: bool = True) -> str:
    """Connect a client and a server that both have these settings. Returns why that fails, or ""."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = _contexts(settings, host if isinstance(settings, SettingsWithKeys) else "")
    client.check_hostname = bool(host and settings.ssl_endpoint_identification_algorithm)
    client.verify_mode = ssl.CERT_REQUIRED if checks_server else ssl.CERT_NONE
    try:
        sides = [
            client.wrap_bio(to_client, to_server, server_hostname=host or _ANY_HOST),
            server.wrap_bio(to_server, to_client, server_side=True),
        ]
        for side in sides * HANDSHAKE_ROUNDS:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except ssl.SSLError as error:
        return (error.reason or str(error)).lower().replace("_", " ")
    except UnicodeError as error:  # `host` is no valid name
        return str(error)
    return "" if all(side.version() for side in sides) else "the handshake does not end"


@lru_cache(CACHED_CONTEXTS_MAX)
def _contexts(settings: SecuritySettings, host: str) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    return client_context(settings), server_context(settings, host)


def _chain(settings: SecuritySettings) -> list[bytes]:
    return certificates_in(settings.ssl_keystore_certificate_chain or "")
