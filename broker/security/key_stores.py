"""Key and trust stores as Kafka users have them: PEM, PKCS12 and JKS. The format is recognized from the content.

PEM may be in one line, as in an environment variable, with any text between the certificates. OpenSSL refuses both, so
`pem_text` rewrites such text.

As in Java, one file can be both stores. A key store has keys with their chains, without the other certificates. A
trust store includes the certificate of each key, and needs no password of a key.

JKS, all numbers big-endian:

    FEEDFEED, version 2, number of entries
    entry: tag (1 key, 2 certificate), alias, time in ms, and then
           a key: size, encrypted PKCS8 · number of certificates · certificates
           certificate: type ("X.509"), size, DER
    SHA-1 of the password, a constant and everything before
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import re
import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from millstream.broker.security.der import MALFORMED, Element, issuer_of, object_id, read_element, subject_of

_JKS_MAGIC = bytes.fromhex("FEEDFEED")
_DER_SEQUENCE = b"\x30"
# RFC 7292: a part of a PKCS12 store that is not encrypted as a whole, and the entries with a key.
_PLAIN_PART = "1.2.840.113549.1.7.1"
_KEY_BAG, _ENCRYPTED_KEY_BAG = "1.2.840.113549.1.12.10.1.1", "1.2.840.113549.1.12.10.1.2"
_KEY_TAG, _CERTIFICATE_TAG = 1, 2
_DIGEST_BYTES = 20
_WHITENER = b"Mighty Aphrodite"

_PEM_LINE = 64
_PEM_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
# The header lines of keys that are encrypted in the format of older programs.
_PEM_HEADER = re.compile(r"Proc-Type: *4,ENCRYPTED|DEK-Info: *[\w-]+,[0-9A-Fa-f]+")


class StoreError(Exception):
    """A key or trust store cannot be read. The message says why, without a path or password."""


@dataclass(frozen=True, slots=True)
class KeyStore:
    """A key and its certificates as PEM, the key's own first. `password` is that of the key, if it has one."""

    key: str = field(default="", repr=False)
    chain: str = ""
    password: str | None = field(default=None, repr=False)


def keys_in(data: bytes, *, password: str | None, key_password: str | None) -> list[KeyStore]:
    """Read a key store. Raises StoreError.

    The key that is preferred among equals comes first: the last of a JKS store, and the first of a PKCS12 store."""
    if data.startswith(_JKS_MAGIC):
        return _jks_keys(_read_jks(data, password), key_password or password or "")
    if data.startswith(_DER_SEQUENCE):
        key, certificates = _read_pkcs12(data, password)
        pairs = [(key, certificates[0]), *_further_pkcs12_keys(data, password, certificates)] if key else []
        return [KeyStore(key, pem_of(_signing_chain([own, *certificates]))) for key, own in dict.fromkeys(pairs)]
    text = _read_pem(data)
    return [pem_key_store(text, text, key_password)]


def pem_key_store(key: str, certificates: str, password: str | None) -> KeyStore:
    """The key in one text, and the chain of the first certificate in another. Both may be the same."""
    keys = "".join(_block(label, body) for label, body in _PEM_BLOCK.findall(key) if "CERTIFICATE" not in label)
    try:
        chain = pem_of(_named_chain(certificates_in(pem_text(key + certificates))))
    except MALFORMED:
        chain = pem_text(certificates)  # OpenSSL decides whether they can be used
    return KeyStore(keys, chain, password)


def trust_store_in(data: bytes, *, password: str | None) -> str:
    """The trusted certificates as PEM. Raises StoreError."""
    if data.startswith(_JKS_MAGIC):
        return pem_of(chain[0] for _, chain in _read_jks(data, password) if chain)
    if data.startswith(_DER_SEQUENCE):
        return pem_of(_read_pkcs12(data, password)[1])
    return "".join(_block(label, body) for label, body in _PEM_BLOCK.findall(_read_pem(data)) if "CERTIFICATE" in label)


def certificates_in(pem: str) -> list[bytes]:
    """The certificates as DER. Raises ValueError if one is damaged."""
    bodies = [body for label, body in _PEM_BLOCK.findall(pem) if label.endswith("CERTIFICATE")]
    return [read_element(base64.b64decode(body)).raw for body in bodies]  # OpenSSL may append its trust settings


def pem_of(certificates: Iterable[bytes]) -> str:
    return "".join(_pem("CERTIFICATE", each) for each in certificates)


def _named_chain(certificates: Sequence[bytes]) -> list[bytes]:
    """The first certificate, and all that it leads to by the names of issuers. That includes cross-signed ones."""
    subjects = {each: _comparable(subject_of(each)) for each in certificates}
    chain = list(certificates[:1])
    for certificate in chain:
        issuer = _comparable(issuer_of(certificate))
        chain += [each for each, subject in subjects.items() if subject == issuer and each not in chain]
    return chain


def _signing_chain(certificates: Sequence[bytes]) -> list[bytes]:
    """The first certificate, the one that has signed it, and so on. A PKCS12 store does not record the chain."""
    chain: list[bytes] = []
    certificate: bytes | None = certificates[0]
    while certificate is not None and certificate not in chain:
        chain.append(certificate)
        certificate = next((each for each in certificates if _has_signed(each, certificate)), None)
    return chain


def _has_signed(authority: bytes, certificate: bytes) -> bool:
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.x509 import load_der_x509_certificate

    if _comparable(subject_of(authority)) != _comparable(issuer_of(certificate)):
        return False
    try:
        load_der_x509_certificate(certificate).verify_directly_issued_by(load_der_x509_certificate(authority))
    except InvalidSignature:
        return False
    except (ValueError, TypeError, UnsupportedAlgorithm):
        pass  # `cryptography` cannot check this signature, so the name decides
    return True


def _comparable(name: str) -> str:
    """RFC 5280, 7.1: names are equal whatever their case and their spaces."""
    return name.replace("\\ ", "").replace(" ", "").casefold()


def _read_pem(data: bytes) -> str:
    text = pem_text(data.decode(json.detect_encoding(data), "replace"))  # only comments can be other than ASCII
    if not text:
        raise StoreError("it is neither PEM, PKCS12 nor JKS")
    return text


def pem_text(text: str) -> str:
    """The keys and certificates in `text`, as OpenSSL accepts them. Empty if there are none."""
    return "".join([_block(label, body) for label, body in _PEM_BLOCK.findall(text)])


def _block(label: str, body: str) -> str:
    body = body.replace("\\n", "\n").replace("\\r", "")  # escapes of JSON or a shell
    headers = _PEM_HEADER.findall(body)
    content = "".join(_PEM_HEADER.sub("", body).split())
    lines = [*headers, ""] if headers else []
    lines += [content[start : start + _PEM_LINE] for start in range(0, len(content), _PEM_LINE)]
    return "\n".join([f"-----BEGIN {label}-----", *lines, f"-----END {label}-----", ""])


def _is_certificate(data: bytes) -> bool:
    """Whether it is a .cer or .crt file of Windows."""
    from cryptography.x509 import load_der_x509_certificate

    try:
        load_der_x509_certificate(data)
    except ValueError:
        return False
    return True


def _read_pkcs12(data: bytes, password: str | None) -> tuple[str, list[bytes]]:
    """The first key as PEM, or "", and all certificates. That of the key comes first."""
    # Imported late: this import takes longer than the rest of the node's start, and PEM files do not need it.
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

    try:
        store = pkcs12.load_pkcs12(data, None if password is None else password.encode())
    except ValueError:
        if _is_certificate(data):
            return "", [data]
        raise StoreError("the password of this PKCS12 store is wrong, or the file is damaged") from None
    others = [each.certificate.public_bytes(Encoding.DER) for each in store.additional_certs]
    if store.key is None or store.cert is None:
        return "", others
    key = store.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    return key, [store.cert.certificate.public_bytes(Encoding.DER), *others]


def _further_pkcs12_keys(data: bytes, password: str | None, certificates: list[bytes]) -> Iterator[tuple[str, bytes]]:
    """The keys of a store that has several, with their certificates. `cryptography` only returns the first."""
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_der_private_key
    from cryptography.x509 import load_der_x509_certificate

    bags = _key_bags(data)
    for kind, content in bags if len(bags) > 1 else ():
        with suppress(ValueError, TypeError, UnsupportedAlgorithm):  # such as a key with another password
            key = load_der_private_key(content, None if kind == _KEY_BAG else (password or "").encode())
            for certificate in certificates:
                if load_der_x509_certificate(certificate).public_key() == key.public_key():
                    yield key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(), certificate


def _key_bags(data: bytes) -> list[tuple[str, bytes]]:
    """The type and the PKCS8 of each key in a PKCS12 store. Empty if it is not in DER, as keytool writes it."""

    def typed(element: Element) -> tuple[str, Element]:
        kind, value, *_ = element.children()
        return object_id(kind.content), read_element(value.content)

    def items(octets: Element) -> list[tuple[str, Element]]:
        return [typed(each) for each in read_element(octets.content).children()]

    try:
        _, parts, *_ = read_element(data).children()
        bags = [bag for kind, part in items(typed(parts)[1]) if kind == _PLAIN_PART for bag in items(part)]
    except MALFORMED:
        return []
    return [(kind, bag.raw) for kind, bag in bags if kind in (_KEY_BAG, _ENCRYPTED_KEY_BAG)]


class _JksReader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def number(self, format: str = ">I") -> int:
        (value,) = struct.unpack_from(format, self._data, self._position)
        self._position += struct.calcsize(format)
        return int(value)

    def take(self, size: int) -> bytes:
        self._position += size
        if self._position > len(self._data):
            raise struct.error("truncated")
        return self._data[self._position - size : self._position]

    def certificate(self) -> bytes:
        self.take(self.number(">H"))  # its type
        return self.take(self.number())


def _read_jks(data: bytes, password: str | None) -> list[tuple[bytes, list[bytes]]]:
    """The entries: an encrypted key with its chain, or b"" with one trusted certificate."""
    content, digest = data[:-_DIGEST_BYTES], data[-_DIGEST_BYTES:]
    secret = (password or "").encode("utf-16-be")
    if password and not hmac.compare_digest(hashlib.sha1(secret + _WHITENER + content).digest(), digest):
        raise StoreError("the password of this JKS store is wrong, or the file is damaged")
    entries = []
    reader = _JksReader(content)
    try:
        reader.take(8)  # magic and version
        for _ in range(reader.number()):
            tag = reader.number()
            reader.take(reader.number(">H"))  # alias
            reader.take(8)  # time
            if tag == _KEY_TAG:
                key = reader.take(reader.number())
                entries.append((key, [reader.certificate() for _ in range(reader.number())]))
            elif tag == _CERTIFICATE_TAG:
                entries.append((b"", [reader.certificate()]))
            else:
                raise StoreError("this JKS store has an entry that is neither a key nor a certificate")
    except struct.error:
        raise StoreError("this JKS store is damaged") from None
    return entries


def _jks_keys(entries: Sequence[tuple[bytes, list[bytes]]], password: str) -> list[KeyStore]:
    """The keys that have this password, the last one first. Raises StoreError if all have another."""
    keys, errors = [], []
    for encrypted, chain in reversed(entries):
        try:
            if encrypted:
                keys.append(KeyStore(_pem("PRIVATE KEY", _decrypt_key(encrypted, password)), pem_of(chain)))
        except StoreError as error:
            errors.append(error)
    if errors and not keys:
        raise errors[0]
    return keys


def _decrypt_key(encrypted: bytes, password: str) -> bytes:
    """Decrypt the private key of a JKS store.

    Sun's own algorithm: the key is XORed with a chain of SHA-1 digests that starts with a salt."""
    try:
        _, protected = read_element(encrypted).children()
    except ValueError:
        raise StoreError("this JKS store is damaged") from None
    salt, check = protected.content[:_DIGEST_BYTES], protected.content[-_DIGEST_BYTES:]
    body = protected.content[_DIGEST_BYTES:-_DIGEST_BYTES]
    secret = password.encode("utf-16-be")
    stream, digest = b"", salt
    while len(stream) < len(body):
        digest = hashlib.sha1(secret + digest).digest()
        stream += digest
    key = bytes([a ^ b for a, b in zip(body, stream, strict=False)])
    if not hmac.compare_digest(hashlib.sha1(secret + key).digest(), check):
        raise StoreError("the password of the key in this JKS store is wrong (ssl.key.password)")
    return key


def _pem(label: str, der: bytes) -> str:
    return _block(label, base64.b64encode(der).decode())
