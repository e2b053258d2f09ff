"""Key and trust stores as Kafka users have them: PEM, PKCS12 and JKS. The format is recognized from the content.

PEM may be in one line, as in an environment variable, with any text between the certificates. OpenSSL refuses both, so
`pem_text` rewrites such text.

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
import re
import struct
from dataclasses import dataclass, field

from millstream.broker.security.der import read_element
from millstream.broker.text import marked_encoding

_JKS_MAGIC = 0xFEEDFEED
_DER_SEQUENCE = 0x30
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
    """The contents of a key or trust store, as PEM.

    `key` and its `chain` are empty in a trust store. `password` is that of the key, if it has one."""

    key: str = field(default="", repr=False)
    chain: str = ""
    trusted: str = ""
    password: str | None = field(default=None, repr=False)


def read_store(data: bytes, *, password: str | None, key_password: str | None) -> KeyStore:
    """Read a key or trust store in PEM, PKCS12 or JKS. Raises StoreError."""
    if data[:4] == _JKS_MAGIC.to_bytes(4, "big"):
        return _read_jks(data, password, key_password)
    if data[:1] == bytes([_DER_SEQUENCE]):
        return _read_pkcs12(data, password)
    encoding, _ = marked_encoding(data)
    # Only comments can have characters that are not ASCII, so any encoding that contains ASCII will do.
    text = pem_text(data.decode("latin-1" if encoding == "utf-8" else encoding, "replace"))
    if not text:
        raise StoreError("it is neither PEM, PKCS12 nor JKS")
    return KeyStore(text, text, text, key_password)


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


def _der_certificate(data: bytes) -> str:
    """A .cer or .crt file of Windows as PEM. Empty if `data` is something else."""
    from cryptography.hazmat.primitives.serialization import Encoding
    from cryptography.x509 import load_der_x509_certificate

    try:
        return load_der_x509_certificate(data).public_bytes(Encoding.PEM).decode()
    except ValueError:
        return ""


def _read_pkcs12(data: bytes, password: str | None) -> KeyStore:
    # Imported late: this import takes longer than the rest of the node's start, and PEM files do not need it.
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

    try:
        store = pkcs12.load_pkcs12(data, None if password is None else password.encode())
    except ValueError:
        if certificate := _der_certificate(data):
            return KeyStore(trusted=certificate)
        raise StoreError("the password of this PKCS12 store is wrong, or the file is damaged") from None
    others = "".join([each.certificate.public_bytes(Encoding.PEM).decode() for each in store.additional_certs])
    if store.key is None or store.cert is None:
        return KeyStore(trusted=others)
    key = store.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    return KeyStore(key, store.cert.certificate.public_bytes(Encoding.PEM).decode() + others, others)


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

    def certificate(self) -> str:
        self.take(self.number(">H"))  # its type
        return _pem("CERTIFICATE", self.take(self.number()))


def _read_jks(data: bytes, password: str | None, key_password: str | None) -> KeyStore:
    content, digest = data[:-_DIGEST_BYTES], data[-_DIGEST_BYTES:]
    secret = (password or "").encode("utf-16-be")
    if password and not hmac.compare_digest(hashlib.sha1(secret + _WHITENER + content).digest(), digest):
        raise StoreError("the password of this JKS store is wrong, or the file is damaged")
    key = chain = trusted = ""
    reader = _JksReader(content)
    try:
        reader.take(8)  # magic and version
        for _ in range(reader.number()):
            tag = reader.number()
            reader.take(reader.number(">H"))  # alias
            reader.take(8)  # time
            if tag == _KEY_TAG:
                key = _pem("PRIVATE KEY", _decrypt_key(reader.take(reader.number()), key_password or password or ""))
                chain = "".join([reader.certificate() for _ in range(reader.number())])
            elif tag == _CERTIFICATE_TAG:
                trusted += reader.certificate()
            else:
                raise StoreError("this JKS store has an entry that is neither a key nor a certificate")
    except (struct.error, ValueError):
        raise StoreError("this JKS store is damaged") from None
    return KeyStore(key, chain, trusted)


def _decrypt_key(encrypted: bytes, password: str) -> bytes:
    """Decrypt the private key of a JKS store.

    Sun's own algorithm: the key is XORed with a chain of SHA-1 digests that starts with a salt."""
    _, protected = read_element(encrypted).children()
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
    return f"-----BEGIN {label}-----\n{base64.encodebytes(der).decode()}-----END {label}-----\n"
