"""Keys and certificates with chosen names, dates and uses."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

SERVER, CLIENT = x509.ExtendedKeyUsageOID.SERVER_AUTH, x509.ExtendedKeyUsageOID.CLIENT_AUTH


class Identity:
    """A key and its certificate. Without `issuer`, it is self-signed. `days` count from now."""

    def __init__(
        self,
        name="localhost",
        issuer=None,
        *,
        is_authority=False,
        uses=(SERVER, CLIENT),
        days=(-1, 365),
        ip="127.0.0.1",
        host="localhost",
        key=None,
    ):
        self.key = key or ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        issuer, dates = issuer or self, [datetime.now(UTC) + timedelta(each) for each in days]
        made = (
            x509.CertificateBuilder(issuer.name, self.name, self.key.public_key(), x509.random_serial_number())
            .not_valid_before(dates[0])
            .not_valid_after(dates[1])
            .add_extension(x509.BasicConstraints(is_authority, None), critical=True)
        )
        if not is_authority:
            names = x509.SubjectAlternativeName([x509.DNSName(host), x509.IPAddress(ip_address(ip))])
            made = made.add_extension(names, critical=False).add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        self.certificate = made.sign(issuer.key, SHA256())
        self.der = self.certificate.public_bytes(Encoding.DER)
        self.pem = self.certificate.public_bytes(Encoding.PEM).decode()
        self.key_pem = self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def write_key_store(path, own, *others):
    return _replace(path, own.key_pem + "".join(each.pem for each in (own, *others)))


def write_trust_store(path, *trusted):
    return _replace(path, "".join(each.pem for each in trusted))


def _replace(path, text):
    path.with_suffix(".new").write_text(text)
    return str(path.with_suffix(".new").replace(path))
