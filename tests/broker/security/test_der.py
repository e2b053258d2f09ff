"""Names of certificates, which ACLs compare with principals."""

from __future__ import annotations

import datetime
import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509 import NameAttribute, RelativeDistinguishedName
from cryptography.x509.oid import NameOID

from millstream.broker.security.der import alternative_names_of, read_element, subject_of, validity_of

OID, SEQUENCE, SET = 0x06, 0x30, 0x31
UTF8, PRINTABLE, T61, IA5, BMP = 12, 19, 20, 22, 30
CN, OU, EMAIL = "550403", "55040b", "2a864886f70d010901"
# From the least specific part to the most specific one, as in the certificate.
NAME = [
    [(NameOID.EMAIL_ADDRESS, "b@c")],
    [(NameOID.USER_ID, "b")],
    [(NameOID.DOMAIN_COMPONENT, "com")],
    [(NameOID.ORGANIZATION_NAME, " Sales, Inc. ")],
    [(NameOID.STREET_ADDRESS, "#1")],
    [(NameOID.ORGANIZATIONAL_UNIT_NAME, "a=b;c"), (NameOID.LOCALITY_NAME, "München")],
    [(NameOID.COMMON_NAME, 'Bob "B" + Co')],
]
# Java 17's `X500Principal.getName()` for this name.
JAVAS = (
    r"CN=Bob \"B\" \+ Co,OU=a\=b\;c+L=München,STREET=\#1,O=\ Sales\, Inc.\ ,DC=com,UID=b,"
    "1.2.840.113549.1.9.1=#1603624063"
)


def test_subject_is_written_as_java_does() -> None:
    parts = [RelativeDistinguishedName([NameAttribute(*each) for each in part]) for part in NAME]
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder().subject_name(x509.Name(parts)).issuer_name(x509.Name([]))
    builder = builder.public_key(key.public_key()).serial_number(1).not_valid_before(now).not_valid_after(now)
    certificate = builder.sign(key, SHA256()).public_bytes(Encoding.DER)
    assert subject_of(certificate) == JAVAS


def der(tag, *parts):
    content = b"".join(parts)
    size = len(content).to_bytes(1 + (len(content) > 0xFF), "big")
    return bytes([tag]) + (size if len(content) < 0x80 else bytes([0x80 | len(size)]) + size) + content


def name_part(*attributes):
    """One part of a name. Each attribute is an object id in hexadecimal, a type of string, and its bytes."""
    return der(SET, *[der(SEQUENCE, der(OID, bytes.fromhex(id)), der(tag, text)) for id, tag, text in attributes])


def certificate_for(name, critical=b""):
    """A self-signed certificate for a.example, from 2020 to 2100. `cryptography` would not write all of these."""
    key, algorithm = ed25519.Ed25519PrivateKey.generate(), der(SEQUENCE, der(OID, bytes.fromhex("2b6570")))
    hosts = der(0x04, der(SEQUENCE, der(0x82, b"a.example")))
    signed = der(
        SEQUENCE,
        der(0xA0, der(0x02, b"\x02")),  # version 3
        der(0x02, b"\x01"),  # serial number
        algorithm,
        der(SEQUENCE, name),
        der(SEQUENCE, der(0x17, b"200101000000Z"), der(0x18, b"21000101000000Z")),
        der(SEQUENCE, name),
        key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),
        der(0xA3, der(SEQUENCE, der(SEQUENCE, der(OID, bytes.fromhex("551d11")), critical, hosts))),
    )
    certificate = der(SEQUENCE, signed, algorithm, der(0x03, b"\0", key.sign(signed)))
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificate)  # OpenSSL accepts it
    return certificate


@pytest.mark.parametrize(
    ("name", "principal"),
    [
        (b"", ""),
        (name_part((CN, BMP, "Zoë".encode("utf-16-be"))), "CN=Zoë"),
        (name_part((CN, PRINTABLE, b"kafka_1")), "CN=kafka_1"),  # newer versions of `cryptography` refuse the _
    ],
)
def test_unusual_name_is_read(name, principal):
    assert subject_of(certificate_for(name)) == principal


@pytest.mark.parametrize(
    ("name", "principal"),
    [
        (name_part(("2a0304", UTF8, b"x")), "1.2.3.4=#0c0178"),
        (name_part((EMAIL, IA5, b"b@c")), "1.2.840.113549.1.9.1=#1603624063"),
        (name_part((CN, UTF8, b"a=b#c")), r"CN=a\=b\#c"),
    ],
)
def test_principal_differs_from_the_form_of_cryptography(name, principal):
    certificate = certificate_for(name)
    assert subject_of(certificate) == principal
    assert x509.load_der_x509_certificate(certificate).subject.rfc4514_string() != principal


@pytest.mark.parametrize(
    ("name", "principal"),
    [
        (name_part((CN, T61, b"Zo\xeb")), "CN=Zoë"),
        (name_part((CN, UTF8, b"a"), (CN, UTF8, b"a")), "CN=a+CN=a"),
    ],
)
def test_name_that_cryptography_refuses_is_a_principal(name, principal):
    certificate = certificate_for(name)
    assert subject_of(certificate) == principal
    with pytest.raises(ValueError):
        x509.load_der_x509_certificate(certificate).subject.rfc4514_string()


@pytest.mark.parametrize(
    ("name", "critical", "principal"),
    [
        pytest.param(name_part((OU, UTF8, b"b"), (CN, UTF8, b"a")), b"", "OU=b+CN=a", id="unsorted name"),
        pytest.param(name_part((CN, UTF8, b"a")), der(0x01, b"\0"), "CN=a", id="default value is written"),
    ],
)
def test_certificate_that_cryptography_refuses_has_names_and_dates(name, critical, principal):
    certificate = certificate_for(name, critical)
    assert subject_of(certificate) == principal
    assert alternative_names_of(certificate) == {"a.example"}
    assert validity_of(certificate) == (1_577_836_800_000, 4_102_444_800_000)
    with pytest.raises(ValueError):
        list(x509.load_der_x509_certificate(certificate).extensions)


@pytest.mark.parametrize("data", [b"", b"0", b"0\x05ab", b"0\x84\xff\xff\xff\xffab"])
def test_truncated_data_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="truncated"):
        read_element(data)
