"""Rules for the principals of certificates, with the cases of Kafka's SslPrincipalMapperTest, and of Kerberos."""

from __future__ import annotations

import pytest

from millstream.broker.config import ConfigError, PrincipalRules
from millstream.broker.config.principal_rules import KerberosRules

KAFKAS = (
    "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, "
    "RULE:^cn=(.*?),ou=(.*?),dc=(.*?),dc=(.*?)$/$1@$2/U, RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U, DEFAULT"
)


@pytest.mark.parametrize(
    ("rules", "name", "user"),
    [
        (KAFKAS, "CN=Duke,OU=ServiceUsers,O=Org,C=US", "duke"),
        (KAFKAS, "CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US", "duke@sme"),
        (KAFKAS, "cn=duke,ou=sme,dc=mycp,dc=com", "DUKE@SME"),
        (KAFKAS, "O=apache,cn=Duke.K", "DUKE.K"),
        (KAFKAS, "OU=JavaSoft", "OU=JavaSoft"),
        ("DEFAULT", "CN=a", "CN=a"),
        ("", "CN=a", "CN=a"),
        ("RULE:^CN=(.*)$/x$1/", "OU=a", None),
        (r"RULE:CN=(.*)\/(.*)/$2\/$1/", "CN=a/b", "b/a"),
        ("RULE:CN=(.*)/$12$2/", "CN=a", "a2$2"),
        (r"RULE:CN=(\w+).*/$1/", "CN=m²e\u0308x", "m²e"),
    ],
)
def test_name_of_a_certificate_is_mapped_to_a_user(rules: str, name: str, user: str | None) -> None:
    assert PrincipalRules("key", rules).user_of(name) == user


@pytest.mark.parametrize("text", ["RULE:a", "RULE:a/b", "a", "DEFAULT,, x", "RULE:[/x/"])
def test_invalid_rule_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="key"):
        PrincipalRules("key", text)


KEY = "sasl.kerberos.principal.to.local.rules"
RULES = [
    r"RULE:[1:$1](App\..*)s/App\.(.*)/$1/g",
    r"RULE:[2:$1](App\..*)s/App\.(.*)/$1/g",
    "RULE:[2:$1@$0](.*@SALES)s/@.*//U",
    "RULE:[1:$1@$0](.*@OTHER)s/@.*//L",
    "DEFAULT",
]


@pytest.mark.parametrize(
    ("principal", "user"),
    [
        ("App.service-name@REALM.COM", "service-name"),
        ("App.service-name/example.com@REALM.COM", "service-name"),
        ("user@REALM.COM", "user"),
        ("user/host@REALM.COM", "user"),
        ("bob/host@SALES", "BOB"),
        ("Carol@OTHER", "carol"),
        ("bob@SALES", None),
        ("user/host/more@REALM.COM", None),
        (r"admin\/x@REALM.COM", None),
        ("user", None),
    ],
)
def test_principal_becomes_a_user_by_the_first_rule_that_applies(principal: str, user: str | None) -> None:
    assert KerberosRules(KEY, RULES).user_of(principal, "REALM.COM") == user


def test_default_rule_only_applies_to_the_realm_of_the_node() -> None:
    assert KerberosRules(KEY, ()).user_of("alice@A", "A") == "alice"
    assert KerberosRules(KEY, ()).user_of("alice@B", "A") is None


def test_rule_that_leaves_the_realm_in_the_name_refuses_the_principal() -> None:
    assert KerberosRules(KEY, ["RULE:[1:$1@$0]", "DEFAULT"]).user_of("alice@A", "A") is None


@pytest.mark.parametrize("rule", ["default", "RULE:[1:$1", "RULE:[3:$1]", "RULE:[1:$2]", "RULE:[1:$1]((a)", "DEFAULTS"])
def test_invalid_rule_for_kerberos_is_refused(rule: str) -> None:
    with pytest.raises(ConfigError, match=KEY):
        KerberosRules(KEY, [rule])


def test_login_is_refused_when_a_rule_takes_too_long(caplog: pytest.LogCaptureFixture) -> None:
    name = "a" * 80 + "!"

    assert PrincipalRules("key", "RULE:(a|aa)+/x/, DEFAULT").user_of(name) is None
    assert KerberosRules("key", ["RULE:[1:$1]s/^(a|aa)+$/x/", "DEFAULT"]).user_of(f"{name}@A", "A") is None
    assert caplog.text.count("key takes too long") == 2
