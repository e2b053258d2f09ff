"""One file can be key store and trust store. Only the key's own chain is sent."""

import pytest
from cryptography.hazmat.primitives.serialization import NoEncryption, pkcs12
from support.network.certificates import Identity

from millstream.broker.security.key_stores import certificates_in, keys_in, trust_store_in

ROOT = Identity("root", is_authority=True)
INTERMEDIATE = Identity("intermediate", ROOT, is_authority=True)
NODE, STRANGER = Identity("node", INTERMEDIATE), Identity("stranger", ROOT)


def as_pkcs12(own, *others):
    certificates = [each.certificate for each in others]
    return pkcs12.serialize_key_and_certificates(b"node", own.key, own.certificate, certificates, NoEncryption())


def as_pem(own, *others):
    return (own.key_pem + "".join(each.pem for each in (own, *others))).encode()


def chain_in(store):
    return certificates_in(keys_in(store, password=None, key_password=None)[0].chain)


@pytest.mark.parametrize("encode", [as_pkcs12, as_pem])
def test_chain_is_in_order_and_has_no_other_certificates(encode):
    assert chain_in(encode(NODE, STRANGER, ROOT, INTERMEDIATE, ROOT)) == [NODE.der, INTERMEDIATE.der, ROOT.der]


@pytest.mark.parametrize("encode", [as_pkcs12, as_pem])
def test_trust_store_has_the_certificate_of_the_key_but_not_the_key(encode):
    assert trust_store_in(encode(NODE, STRANGER), password=None) == NODE.pem + STRANGER.pem


def test_namesake_of_the_issuer_is_not_in_the_chain():
    own = Identity("node")

    assert chain_in(as_pkcs12(own, Identity("node"))) == [own.der]
    assert chain_in(as_pkcs12(STRANGER, Identity("root", is_authority=True), ROOT)) == [STRANGER.der, ROOT.der]


def test_pem_chain_keeps_a_cross_signed_authority():
    cross_signed = Identity("root", Identity("former root", is_authority=True), is_authority=True)

    assert chain_in(as_pem(STRANGER, ROOT, cross_signed)) == [STRANGER.der, ROOT.der, cross_signed.der]
