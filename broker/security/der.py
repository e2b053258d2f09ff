"""Reads the parts of DER (X.690) that certificates and key stores need, and the subject of a certificate.

`cryptography` cannot do this job (tests/broker/security/test_der.py has the cases):

- It refuses some certificates that OpenSSL accepts, and the names in others. Their users could not log in, and their
  expiry and renewal would not be checked.
- Principals are compared with those in ACLs as text, so the subject must have exactly the form of Java's
  `X500Principal.getName()`, which is based on RFC 2253. `cryptography` formats it differently.
- It does not know the encryption of keys in JKS stores.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from ipaddress import ip_address

# What this module raises for a certificate that lacks some of its parts.
MALFORMED = (ValueError, IndexError, TypeError, StopIteration)
_VERSION_TAG, _EXTENSIONS_TAG = 0xA0, 0xA3
_SHORT_TIME_TAG = 0x17
_ALTERNATIVE_NAMES, _HOST_NAME_TAG, _IP_ADDRESS_TAG = "2.5.29.17", 0x82, 0x87
_EXTENDED_KEY_USAGE = "2.5.29.37"
# The keywords that Java writes for the attributes of a subject, by object id. Any other attribute is written as its
# object id, with the value in hexadecimal.
_KEYWORDS = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
# The encoding of each ASN.1 string type, by tag: UTF8, Printable, T61, IA5, General, Universal and BMP.
_ENCODINGS = {12: "utf-8", 19: "utf-8", 20: "latin-1", 22: "utf-8", 27: "utf-8", 28: "utf-32-be", 30: "utf-16-be"}
_ESCAPED = frozenset(',=+<>#;"\\')


@dataclass(frozen=True, slots=True)
class Element:
    """One value. `raw` includes its tag and length."""

    tag: int
    content: bytes
    raw: bytes

    def children(self) -> Iterator[Element]:
        position = 0
        while position < len(self.content):
            element = read_element(self.content, position)
            position += len(element.raw)
            yield element


def read_element(data: bytes, position: int = 0) -> Element:
    """Read the DER value at `position`. Raises ValueError if the data is malformed."""
    if len(data) < position + 2:
        raise ValueError("truncated DER")
    tag, size = data[position], data[position + 1]
    begin = position + 2
    if size & 0x80:
        begin += size & 0x7F
        size = int.from_bytes(data[position + 2 : begin], "big")
    if begin + size > len(data):
        raise ValueError("truncated DER")
    return Element(tag, data[begin : begin + size], data[position : begin + size])


def _fields(certificate: bytes) -> list[Element]:
    """Serial number, signature algorithm, issuer, validity, subject, public key, and optional parts."""
    signed = next(read_element(certificate).children())
    return [field for field in signed.children() if field.tag != _VERSION_TAG]


def alternative_names_of(certificate: bytes) -> frozenset[str]:
    """The alternative names of the subject: host names as text, others as hexadecimal DER."""
    names = _extension(certificate, _ALTERNATIVE_NAMES)
    return frozenset(name.content.decode("latin-1") if name.tag == _HOST_NAME_TAG else name.raw.hex() for name in names)


def hosts_of(certificate: bytes) -> list[str]:
    """The host names and IP addresses among the alternative names."""
    return [
        name.content.decode("latin-1") if name.tag == _HOST_NAME_TAG else str(ip_address(name.content))
        for name in _extension(certificate, _ALTERNATIVE_NAMES)
        if name.tag in (_HOST_NAME_TAG, _IP_ADDRESS_TAG)
    ]


def key_type_of(certificate: bytes) -> str:
    """The object id of the public key's algorithm."""
    algorithm = next(_fields(certificate)[5].children())
    return object_id(next(algorithm.children()).content)


def usages_of(certificate: bytes) -> frozenset[str]:
    """The object ids of the extended key usages. Empty if the certificate is not limited to some."""
    return frozenset(object_id(each.content) for each in _extension(certificate, _EXTENDED_KEY_USAGE))


def _extension(certificate: bytes, wanted: str) -> list[Element]:
    """The items of an extension that is a list."""
    extensions = [field for field in _fields(certificate) if field.tag == _EXTENSIONS_TAG]
    for extension in next(extensions[0].children()).children() if extensions else ():
        identifier, *_, value = extension.children()
        if object_id(identifier.content) == wanted:
            return list(read_element(value.content).children())
    return []


def validity_of(certificate: bytes) -> tuple[int, int]:
    """When the certificate begins and ceases to be valid, in ms since 1970. Raises ValueError if it is malformed."""
    begin, end = (_time_ms(time) for time in _fields(certificate)[3].children())
    return begin, end


def _time_ms(time: Element) -> int:
    """Parse a certificate's time into ms since 1970.

    RFC 5280 only allows UTC with seconds. Two-digit years mean 1950 to 2049."""
    text = time.content.decode("ascii")
    if time.tag == _SHORT_TIME_TAG:
        text = ("19" if text >= "50" else "20") + text
    return int(datetime.strptime(f"{text[:14]}+0000", "%Y%m%d%H%M%S%z").timestamp() * 1000)


def subject_of(certificate: bytes) -> str:
    """The subject of a certificate, such as `CN=alice,OU=Sales,O=Example`. The last part of the name comes first."""
    return _name(_fields(certificate)[4])


def issuer_of(certificate: bytes) -> str:
    """The subject of the certificate that has signed this one."""
    return _name(_fields(certificate)[2])


def _name(name: Element) -> str:
    parts = ["+".join(_attribute(*pair.children()) for pair in part.children()) for part in name.children()]
    return ",".join(reversed(parts))


def _attribute(type: Element, value: Element) -> str:
    identifier = object_id(type.content)
    keyword, encoding = _KEYWORDS.get(identifier), _ENCODINGS.get(value.tag)
    if keyword is None or encoding is None:
        return f"{keyword or identifier}=#{value.raw.hex()}"
    text = value.content.decode(encoding, errors="replace")
    body = text.strip(" ")
    before = len(text) - len(text.lstrip(" ")) if body else len(text)
    after = len(text) - before - len(body)
    escaped = "".join(["\\" + character if character in _ESCAPED else character for character in body])
    return f"{keyword}=" + "\\ " * before + escaped + "\\ " * after


def object_id(content: bytes) -> str:
    numbers = [0]
    for byte in content:
        numbers[-1] = numbers[-1] << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(0)
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, [first, numbers[0] - 40 * first, *numbers[1:-1]]))
