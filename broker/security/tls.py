"""TLS contexts from Kafka's settings, for listeners and for connections to other nodes."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, fields, replace
from functools import cache, partial
from typing import Any, TypeVar, cast

from millstream.broker.config import ConfigError, SecuritySettings
from millstream.broker.config.security_settings import suites_by_version
from millstream.broker.security.der import subject_of, validity_of
from millstream.broker.security.key_choice import CURVE, RSA, KeyChoice, Usage
from millstream.broker.security.key_stores import (
    KeyStore,
    StoreError,
    certificates_in,
    keys_in,
    pem_key_store,
    pem_text,
    trust_store_in,
)

T = TypeVar("T")

_VERSIONS = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
# A value of ssl.cipher.suites that also accepts certificates with SHA-1 and short keys.
WEAK_CERTIFICATES = "DEFAULT@SECLEVEL=0"
# For each reason with which OpenSSL refuses a weak certificate: the weak part, in words for an error message.
_TOO_WEAK = {
    "CA_MD_TOO_WEAK": "the certificate's signature (SHA-1 or MD5)",
    "CA_KEY_TOO_SMALL": "the key of the certificate authority",
    "EE_KEY_TOO_SMALL": "the certificate's key",
}
_CLIENT_AUTH = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}


@dataclass(frozen=True, kw_only=True)
class SettingsWithKeys(SecuritySettings):
    """The result of `with_stores_read` for a store with several keys. `ssl_keystore_key` is the best for a server."""

    ssl_keys: tuple[KeyStore, ...]


def server_context(settings: SecuritySettings, host: str = "") -> ssl.SSLContext:
    """The TLS context of a listener. Raises ConfigError if a file cannot be read or has no certificate.

    Of several keys, each client gets the one for the name that it asks for (SNI), or else for the advertised `host`."""
    keys = _read_keys(settings)
    if len(keys) <= 1:
        return _server_context(settings, *keys)
    choice = _server_choice(settings, keys)
    # The choice changes with the date, so contexts are made when they are needed. That must read no file.
    settings = with_stores_read(settings) if settings.ssl_client_auth.lower() != "none" else settings
    context_with = cache(partial(_server_context, settings))

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, context: ssl.SSLContext) -> None:
        connection.context = context_with(*choice.offered(name or host, host))

    context = _server_context(settings, *choice.offered(host))
    context.sni_callback = choose
    return context


def _server_choice(settings: SecuritySettings, keys: list[KeyStore]) -> KeyChoice:
    if len(keys) == 1:
        return KeyChoice(keys)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _set_versions(context, settings)
    # The suites of TLS 1.3 name no type, and that version has no DSA.
    types = [suite["auth"] for suite in context.get_ciphers() if suite["auth"] != "auth-any"]
    if context.maximum_version is not ssl.TLSVersion.TLSv1_2:
        types = [each for each in (*types, CURVE, RSA) if each in (CURVE, RSA)]
    return KeyChoice(keys, types)


def _server_context(settings: SecuritySettings, *keys: KeyStore) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _set_versions(context, settings)
    if not keys:
        raise ConfigError(
            "a listener with TLS needs a certificate: set ssl.keystore.location to a file with a key and its "
            "certificates (PEM, PKCS12 or JKS)",
            key="ssl.keystore.location",
        )
    for key in keys:
        _load_certificate(context, settings, key)
    context.verify_mode = _CLIENT_AUTH[settings.ssl_client_auth.lower()]
    if context.verify_mode is not ssl.CERT_NONE:
        if not (settings.ssl_truststore_certificates or settings.ssl_truststore_location):
            # Do not fall back to the system's certificate authorities: anybody can get a certificate from them.
            raise ConfigError(
                f"ssl.client.auth={settings.ssl_client_auth} needs ssl.truststore.location: a file with the "
                "certificate authorities that may sign the certificates of clients",
                key="ssl.truststore.location",
            )
        _load_trusted(context, settings)
    return context


def following_context(current: Callable[[], ssl.SSLContext]) -> ssl.SSLContext:
    """A context for an asyncio server, with the `current` certificate and versions. Clients need no certificate."""

    class Following(ssl.SSLContext):
        def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
            # A connection copies the versions when it is created, and negotiates one before OpenSSL calls `choose`.
            self.minimum_version, self.maximum_version = current().minimum_version, current().maximum_version
            return super().wrap_bio(*arguments, **options)

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, context: ssl.SSLContext) -> None:
        connection.context = followed = current()
        if followed.sni_callback is not None:
            followed.sni_callback(cast(ssl.SSLObject, connection), name or "", followed)

    context = Following(ssl.PROTOCOL_TLS_SERVER)
    context.sni_callback = choose
    return context


def client_context(settings: SecuritySettings) -> ssl.SSLContext:
    """The TLS context for outgoing connections. Raises ConfigError if a file cannot be read."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _set_versions(context, settings)
    context.check_hostname = bool(settings.ssl_endpoint_identification_algorithm)
    if key := read_client_key(settings):
        _load_certificate(context, settings, key)
    _load_trusted(context, settings)
    return context


def _set_versions(context: ssl.SSLContext, settings: SecuritySettings) -> None:
    versions = [_VERSIONS[name] for name in settings.ssl_enabled_protocols or _VERSIONS if name in _VERSIONS]
    if not versions:
        raise ConfigError(f"ssl.enabled.protocols needs {' or '.join(_VERSIONS)}", key="ssl.enabled.protocols")
    context.minimum_version, context.maximum_version = min(versions), max(versions)
    older, newer = suites_by_version(settings.ssl_cipher_suites)
    if not older and not newer:
        return
    with suppress(ssl.SSLError):  # raised if the list has no usable suite of TLS 1.2
        context.set_ciphers(":".join(map(openssl_name, older)))
        return
    if not newer or ssl.TLSVersion.TLSv1_3 not in versions:
        raise ConfigError(
            f"ssl.cipher.suites has no suite that this system knows for {', '.join(settings.ssl_enabled_protocols)}. "
            "For OpenSSL's default suites, leave it empty",
            key="ssl.cipher.suites",
        )
    context.minimum_version = ssl.TLSVersion.TLSv1_3


def openssl_name(suite: str) -> str:
    """`TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384` -> `ECDHE-RSA-AES256-GCM-SHA384`."""
    name = suite.removeprefix("TLS_").removeprefix("RSA_WITH_").replace("_WITH_", "_").replace("AES_", "AES")
    return name.replace("POLY1305_SHA256", "POLY1305").replace("_CBC", "").replace("_", "-")


def _load_certificate(context: ssl.SSLContext, settings: SecuritySettings, store: KeyStore) -> None:
    """Load a key and its certificates into `context`."""
    with _private_file(f"{store.key}\n{store.chain}".encode()) as path:
        try:
            context.load_cert_chain(path, password=store.password or "")
        except (ssl.SSLError, ValueError) as error:
            reason = getattr(error, "reason", None) or _missing(store)
            if reason in _TOO_WEAK:
                reason = (
                    f"{_TOO_WEAK[reason]} is too weak for OpenSSL. Use a new certificate, or allow it with "
                    f"ssl.cipher.suites={WEAK_CERTIFICATES}"
                )
            elif reason == "KEY_VALUES_MISMATCH":
                reason = "the key belongs to another certificate"
            raise _unusable_key(settings, reason) from None


def _unusable_key(settings: SecuritySettings, reason: str) -> ConfigError:
    location = settings.ssl_keystore_location or "the PEM text"
    return ConfigError(
        f"ssl.keystore.location: {location} has no usable key with its certificate: {reason}",
        key="ssl.keystore.location",
    )


def _missing(store: KeyStore) -> str:
    """The likely reason why OpenSSL cannot read the key or its certificate. OpenSSL's own error does not give one."""
    if "PRIVATE KEY-----" not in store.key:
        return "there is no private key"
    if "OPENSSH PRIVATE KEY" in store.key:
        return "the key is in the format of OpenSSH: convert it with ssh-keygen -p -m PEM"
    if not store.chain:
        return "there is no certificate"
    return "the password is wrong (ssl.key.password), or the key is damaged"


def with_stores_read(settings: SecuritySettings) -> SecuritySettings:
    """The settings with the present content of their files, which later changes do not affect. Raises ConfigError."""
    keys = _read_keys(settings)
    own = _server_choice(settings, keys).best(Usage.SERVER) if keys else KeyStore()
    if len(keys) > 1:
        values = {each.name: getattr(settings, each.name) for each in fields(SecuritySettings)}
        settings = SettingsWithKeys(**values, ssl_keys=tuple(keys))
    return replace(
        settings,
        ssl_keystore_key=own.key,
        ssl_keystore_certificate_chain=own.chain,
        ssl_truststore_certificates=read_trust_store(settings),
    )


def read_client_key(settings: SecuritySettings) -> KeyStore | None:
    """The key for outgoing connections, or None if there is none. Raises ConfigError if the file cannot be read."""
    keys = _read_keys(settings)
    return KeyChoice(keys).best(Usage.CLIENT) if keys else None


def _read_keys(settings: SecuritySettings) -> list[KeyStore]:
    if isinstance(settings, SettingsWithKeys):
        return list(settings.ssl_keys)
    key, chain = settings.ssl_keystore_key, settings.ssl_keystore_certificate_chain
    location = settings.ssl_keystore_location
    if key and chain:
        keys = [pem_key_store(key, chain, settings.ssl_key_password)]
    elif location:
        parse = partial(keys_in, password=settings.ssl_keystore_password, key_password=settings.ssl_key_password)
        keys = _read("ssl.keystore.location", location, parse) or [KeyStore()]
    else:
        return []
    if len(keys) > 1:
        keys = [each for each in keys if _can_load(settings, each)] or keys[:1]
    if not keys[0].key or not keys[0].chain:
        raise _unusable_key(settings, _missing(keys[0]))
    return keys


def _can_load(settings: SecuritySettings, key: KeyStore) -> bool:
    """Whether OpenSSL accepts a key. An old and weak one must not make the others in its store unusable."""
    try:
        _server_context(replace(settings, ssl_client_auth="none"), key)
    except ConfigError:
        return False
    return True


def _load_trusted(context: ssl.SSLContext, settings: SecuritySettings) -> None:
    """Load the configured certificate authorities into `context`, or those of the system if none are configured."""
    location = settings.ssl_truststore_location
    if not settings.ssl_truststore_certificates and not location:
        context.load_default_certs()
        return
    # As in Java, every certificate in the store is trusted. Without this flag, OpenSSL would need the root of an
    # intermediate authority, and would only accept the first of several self-signed certificates with the same name.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_verify_locations(cadata=read_trust_store(settings))
    except (ssl.SSLError, ValueError, TypeError):  # TypeError: the text has letters that are not ASCII
        raise ConfigError(
            f"ssl.truststore.location: {location or 'the PEM text'} has no certificates", key="ssl.truststore.location"
        ) from None


def read_trust_store(settings: SecuritySettings) -> str:
    """The configured authorities as PEM. Empty if there are none. Raises ConfigError if the file cannot be read."""
    if settings.ssl_truststore_certificates:
        # Text without a certificate must not become "", which stands for the authorities of the system.
        return pem_text(settings.ssl_truststore_certificates) or settings.ssl_truststore_certificates
    location = settings.ssl_truststore_location
    if not location:
        return ""
    return _read(
        "ssl.truststore.location", location, partial(trust_store_in, password=settings.ssl_truststore_password)
    )


def _read(key: str, location: str, parse: Callable[[bytes], T]) -> T:
    try:
        with open(location, "rb") as file:
            return parse(file.read())
    except OSError as error:
        raise ConfigError(f"{key}: {location} cannot be read: {error.strerror}", key=key) from None
    except StoreError as error:
        raise ConfigError(f"{key}: {location} cannot be used: {error}", key=key) from None


@contextmanager
def _private_file(content: bytes) -> Iterator[str]:
    """The path of a file that only this process can read, in memory if possible. OpenSSL reads keys only from files."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("key")
        path = f"/proc/self/fd/{descriptor}"
    else:
        import tempfile  # it imports several large modules, and Linux does not need it

        descriptor, path = tempfile.mkstemp()
    try:
        with open(descriptor, "wb", closefd=False) as file:
            file.write(content)
        yield path
    finally:
        os.close(descriptor)
        if not hasattr(os, "memfd_create"):
            os.unlink(path)


@dataclass(frozen=True, slots=True)
class UsedCertificate:
    """A certificate in the stores of a listener, and when it is valid.

    `is_presented` is true if the node sends it in TLS handshakes, which fail if it is not valid. `location` names the
    store."""

    subject: str
    location: str
    is_presented: bool
    not_before_ms: int
    not_after_ms: int


def used_certificates(settings: SecuritySettings) -> tuple[UsedCertificate, ...]:
    """The certificates in the stores of a listener, to warn before they expire. Those of the system are not included.

    Raises ConfigError if a store cannot be read.
    """
    keys, trusted = _read_keys(settings), read_trust_store(settings)
    chains = "".join(each.chain for each in _server_choice(settings, keys).in_use()) if keys else ""
    return (
        *dict.fromkeys(_certificates(chains, settings.ssl_keystore_location, is_presented=True)),
        *_certificates(trusted, settings.ssl_truststore_location, is_presented=False),
    )


def _certificates(pem: str, path: str | None, *, is_presented: bool) -> Iterator[UsedCertificate]:
    store = "key store" if is_presented else "trust store"
    try:
        certificates = certificates_in(pem)
    except ValueError:
        return  # a listener that does not use its trust store has not refused it
    for certificate in certificates:
        try:
            yield UsedCertificate(
                subject_of(certificate),
                f"the {store} {path or 'in the settings'}",
                is_presented,
                *validity_of(certificate),
            )
        except ValueError:
            continue  # OpenSSL accepts this certificate, but `der` cannot parse it, so its expiry is not checked
