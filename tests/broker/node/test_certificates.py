"""A node tries changed stores first. It refuses those that would cut it off, and uses all others."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.exhaustive import mostly_exhaustive
from support.network.certificates import CLIENT, SERVER, Identity, write_key_store, write_trust_store
from support.waiting import wait_until

from millstream.broker.config import BrokerConfig, DynamicConfig
from millstream.broker.metadata import EMPTY_IMAGE, MetadataPublisher
from millstream.broker.node.certificates import NodeCertificates
from millstream.broker.platform.clock import SystemClock

ROOT, OTHER = Identity("root", is_authority=True), Identity("other", is_authority=True)
INTERMEDIATE = Identity("intermediate", ROOT, is_authority=True)
OUTDATED = Identity("intermediate", ROOT, is_authority=True, days=(-9, -1))
FIRST, RENEWED = Identity("node", ROOT), Identity("node", ROOT)
EXPIRED, SERVER_ONLY = Identity("node", ROOT, days=(-9, -1)), Identity("node", ROOT, uses=[SERVER])
ALL = {"INSIDE", "OUTSIDE", "CONTROLLER"}
ONE_VOTER = {"controller.quorum.voters": "1@127.0.0.1:3"}


class Node:
    """The certificates of node 1, which has mutual TLS on three listeners. No port is opened."""

    def __init__(self, directory, settings=None, *, own=FIRST, trusted=ROOT, brokers=(1, 2)):
        self.keys, self.trusted = directory / "node.pem", directory / "trusted.pem"
        properties = {
            "node.id": "1",
            "process.roles": "broker,controller",
            "listeners": "INSIDE://127.0.0.1:1,OUTSIDE://127.0.0.1:2,CONTROLLER://127.0.0.1:3",
            "listener.security.protocol.map": "INSIDE:SSL,OUTSIDE:SSL,CONTROLLER:SSL",
            "inter.broker.listener.name": "INSIDE",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": "1@127.0.0.1:3,2@127.0.0.1:4",
            "ssl.client.auth": "required",
            "ssl.keystore.location": write_key_store(self.keys, own),
            "ssl.truststore.location": write_trust_store(self.trusted, trusted),
        }
        self.config = DynamicConfig(BrokerConfig.from_properties(properties | (settings or {})))
        publisher = MetadataPublisher(replace(EMPTY_IMAGE, brokers=dict.fromkeys(brokers)))
        self.certificates = NodeCertificates(self.config.current, publisher, SystemClock().now_ms, lambda: None)
        self.certificates.load()

    def reload(self):
        """Returns the listeners that have changed."""
        former = dict(self.certificates.in_use)
        self.certificates.reload()
        return {name for name, each in self.certificates.in_use.items() if each is not former[name]}

    def renew(self, *chain):
        write_key_store(self.keys, *chain)
        return self.reload()

    def trust(self, *trusted):
        write_trust_store(self.trusted, *trusted)
        return self.reload()

    @property
    def warnings(self):
        return " ".join(finding.text for finding in self.certificates.findings())


@pytest.mark.parametrize(
    ("chain", "settings", "reason"),
    mostly_exhaustive(
        [
            ([SERVER_ONLY], {}, "clientAuth"),
            ([SERVER_ONLY], {"ssl.client.auth": "requested", "ssl.enabled.protocols": "TLSv1.2"}, "clientAuth"),
            ([SERVER_ONLY], {"listener.name.inside.ssl.client.auth": "none"}, "clientAuth"),
            ([SERVER_ONLY], ONE_VOTER, "clientAuth"),
            ([Identity("node", ROOT, uses=[CLIENT])], {}, "purpose"),
            ([EXPIRED], {}, "has expired"),
            ([Identity("node", OUTDATED), OUTDATED], {}, "has expired"),
            ([Identity("node", ROOT, days=(1, 9))], {}, "not yet valid"),
            ([Identity("node", OTHER), OTHER], {}, "would not trust"),
            ([Identity("node", INTERMEDIATE)], {}, "would not trust"),
            ([Identity("other", ROOT)], {}, "ssl.allow.dn.changes"),
            ([Identity("node", ROOT, ip="127.0.0.2")], {"ssl.allow.san.changes": "true"}, "connect to 127.0.0.1"),
        ]
    ),
)
def test_unusable_certificate_is_refused_everywhere_until_it_is_mended(tmp_path, chain, settings, reason):
    node = Node(tmp_path, settings)

    assert node.renew(*chain) == set()
    assert reason in node.warnings
    assert (node.renew(FIRST), node.warnings) == (set(), "")


@pytest.mark.parametrize(
    ("chain", "options"),
    mostly_exhaustive(
        [
            ([Identity("node", INTERMEDIATE), INTERMEDIATE], {}),
            ([RENEWED, Identity("root", is_authority=True, days=(-9, -1))], {}),
            ([RENEWED], {"own": EXPIRED}),
            ([RENEWED, ROOT], {"trusted": OTHER}),
            (
                [SERVER_ONLY],
                {"settings": {"ssl.client.auth": "none", "listener.name.outside.ssl.client.auth": "required"}},
            ),
            ([SERVER_ONLY], {"settings": ONE_VOTER | {"listener.name.inside.ssl.client.auth": "none"}}),
            ([Identity("node", OTHER, uses=[SERVER])], {"settings": ONE_VOTER, "brokers": [1]}),
        ]
    ),
    ids=["intermediate", "old root", "late", "trusts only others", "mutual for clients", "one controller", "alone"],
)
def test_unusual_renewal_is_used(tmp_path, chain, options):
    node = Node(tmp_path, **options)

    assert (node.renew(*chain), node.warnings) == (ALL, "")


@pytest.mark.exhaustive
def test_certificate_is_used_when_it_becomes_valid(tmp_path):
    node = Node(tmp_path)
    write_key_store(node.keys, Identity("node", ROOT, days=(2 / 86400, 9)))

    assert wait_until(node.reload) == ALL


@pytest.mark.exhaustive
def test_late_renewal_is_tried_too(tmp_path):
    node = Node(tmp_path, own=EXPIRED)

    assert node.renew(SERVER_ONLY) == node.renew(Identity("node", OTHER)) == set()


@pytest.mark.exhaustive
def test_authority_changes_in_three_steps(tmp_path):
    node = Node(tmp_path)

    assert node.trust(ROOT, OTHER) == node.renew(Identity("node", OTHER)) == node.trust(OTHER) == ALL


def test_trust_store_of_another_authority_waits_for_its_key_store(tmp_path):
    node = Node(tmp_path)

    assert node.trust(OTHER) == set()
    assert (node.renew(Identity("node", OTHER)), node.warnings) == (ALL, "")


@pytest.mark.exhaustive
def test_listener_with_its_own_store_is_independent(tmp_path):
    public = tmp_path / "public.pem"
    node = Node(tmp_path, {"listener.name.outside.ssl.keystore.location": write_key_store(public, FIRST)})

    write_key_store(public, EXPIRED)
    assert node.renew(RENEWED) == ALL - {"OUTSIDE"}
    assert str(public) in node.warnings
    write_key_store(public, Identity("node", OTHER, uses=[SERVER]))
    assert (node.reload(), node.warnings) == ({"OUTSIDE"}, "")


@pytest.mark.parametrize(
    "change",
    mostly_exhaustive(
        [
            {"listener.name.inside.ssl.client.auth": "required"},
            {"ssl.truststore.certificates": OTHER.pem},
            {"ssl.enabled.protocols": "TLSv1.2", "ssl.cipher.suites": "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"},
        ]
    ),
)
def test_setting_that_does_not_fit_the_certificate_is_refused(tmp_path, change):
    node = Node(tmp_path, {"ssl.client.auth": "none"}, own=SERVER_ONLY)

    changed = node.config.update(default={}, broker=change)

    assert "refuses the change for the listener INSIDE" in node.certificates.objection_to(changed, change)
    assert node.certificates.objection_to(changed, ["sasl.enabled.mechanisms"]) == ""
    assert node.reload() == set()


@pytest.mark.exhaustive
def test_setting_may_come_before_its_file(tmp_path):
    node, change = Node(tmp_path), {"ssl.keystore.location": str(tmp_path / "later.pem")}

    assert node.certificates.objection_to(node.config.update(default=change, broker={}), change) == ""
    assert (node.reload(), "later.pem cannot be read" in node.warnings) == (set(), True)
    write_key_store(tmp_path / "later.pem", RENEWED)
    assert (node.reload(), node.warnings) == (ALL, "")
