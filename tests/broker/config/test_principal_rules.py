"""Rules for the principals of certificates, with the cases of Kafka's SslPrincipalMapperTest, and of Kerberos."""

from __future__ import annotations

import pytest

from millstream.broker.config import BrokerConfig, ConfigError, PrincipalRules, check_logins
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
        (r"RULE:CN=(\w+).*/$1/", "CN=Zoë", "Zo"),
        (r"RULE:\QCN=\E([\p{L}\d]+)/$1/", "CN=Zoë1", "Zoë1"),
        ("RULE:^CN=(?<user>[^,]+)(,OU=(?<unit>.*))?$/${user}1.${unit}/", "CN=bob,OU=sales", "bob1.sales"),
        ("RULE:^CN=(?<user>[^,]+)(,OU=(?<unit>.*))?$/${user}${unit}/", "CN=bob", "bob"),
        (r"RULE:^CN=.*$/\guest/", "CN=alice", "guest"),
        (r"RULE:^CN=([\[a-z&]+)\\0$/$1\0\$/", r"CN=a&[\0", "a&[0$"),
        ("RULE:^.*$/guest/", "CN=a", "guest"),
        ("RULE:(.*)/$1/L", "CN=a", "cn=a"),
        ("RULE:^CN=([a-z]*).*$/$1/, DEFAULT", "CN=Bob", None),
    ],
)
def test_name_of_a_certificate_is_mapped_to_a_user(rules: str, name: str, user: str | None) -> None:
    assert PrincipalRules("key", rules).user_of(name) == user


@pytest.mark.parametrize("text", ["RULE:a", "RULE:a/b", "a", "DEFAULT,, x", "RULE:[/x/"])
def test_invalid_rule_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="key"):
        PrincipalRules("key", text)


@pytest.mark.parametrize("replacement", ["${name}", "$1-${name}", "${1}", "$user", "${user", "$2", r"\1", r"\g<user>"])
def test_replacement_is_refused_when_it_would_give_all_names_one_user(replacement):
    with pytest.raises(ConfigError, match="is no group of the pattern"):
        PrincipalRules("key", f"RULE:^CN=(?<user>.*)$/{replacement}/")
    assert "is no group of the pattern" in KerberosRules("key", [f"RULE:[1:$1]s/(?<user>.+)/{replacement}/"]).problem


@pytest.mark.parametrize(
    "pattern",
    ["[a-z&&[^b]]", "[a-z&&b]", r"[\]a[m-p]]", "[^][a]]", "[[:alpha:]]", r"\0141", r"[\v]", "(?U)a", r"(a)\11"],
)
def test_pattern_is_refused_when_java_reads_it_differently(pattern):
    with pytest.raises(ConfigError, match="is not supported"):
        PrincipalRules("key", f"RULE:^CN=({pattern}+)$/$1/")
    for rule in (f"RULE:[1:$1]({pattern})", f"RULE:[1:$1]s/{pattern}//")[")" in pattern :]:
        assert "is not supported" in KerberosRules("key", ["DEFAULT", rule]).problem


@pytest.mark.parametrize(
    ("pattern", "replacement", "user", "in_kafka"),
    [(".*", "guest", "guest", "guestguest"), ("^CN=(.*?)(,.*)?", "$1", "bob", "bob,OU=x")],
)
def test_login_is_refused_when_kafka_would_give_it_another_user(pattern, replacement, user, in_kafka, caplog):
    assert PrincipalRules("key", f"RULE:{pattern}/{replacement}/, DEFAULT").user_of("CN=bob,OU=x") is None
    assert f"means the user '{user}', but '{in_kafka}' in Kafka" in caplog.text
    assert PrincipalRules("key", f"RULE:^(?:{pattern})$/{replacement}/").user_of("CN=bob,OU=x") == user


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


def test_kerberos_rule_inserts_named_groups():
    rules = KerberosRules(KEY, [*RULES[:-1], "RULE:[1:$1@$0]s/(?<user>.+)@(?<realm>.+)/${realm}-${user}/"])
    assert (rules.user_of("bob@A", "B"), rules.problem) == ("A-bob", "")


@pytest.mark.parametrize("rule", ["RULE:[1:${1}]", "RULE:[1:$user]", "RULE:[1:$1]s/(.+)/$1$2/"])
def test_wrong_kerberos_rule_stops_only_the_logins_that_use_it(rule):
    login = 'com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="k" principal="kafka/a@A";'
    static = {"listeners": "SASL_SSL://:0", "listener.name.sasl_ssl.gssapi.sasl.jaas.config": login}
    with pytest.raises(ConfigError, match=KEY):
        BrokerConfig.from_properties(static | {KEY: rule})

    stored = BrokerConfig.from_properties(static).with_dynamic(default={KEY: rule}, broker={}).security_of("SASL_SSL")

    with pytest.raises(ConfigError, match=KEY):
        check_logins(stored)


def test_default_rule_only_applies_to_the_realm_of_the_node() -> None:
    assert KerberosRules(KEY, ()).user_of("alice@A", "A") == "alice"
    assert KerberosRules(KEY, ()).user_of("alice@B", "A") is None


def test_rule_that_leaves_the_realm_in_the_name_refuses_the_principal() -> None:
    assert KerberosRules(KEY, ["RULE:[1:$1@$0]", "DEFAULT"]).user_of("alice@A", "A") is None


@pytest.mark.parametrize("rule", ["default", "RULE:[1:$1", "RULE:[3:$1]", "RULE:[1:$2]", "DEFAULTS"])
def test_invalid_rule_for_kerberos_is_refused(rule: str) -> None:
    with pytest.raises(ConfigError, match=KEY):
        KerberosRules(KEY, [rule])


def test_login_is_refused_when_a_rule_takes_too_long(caplog: pytest.LogCaptureFixture) -> None:
    name = "a" * 80 + "!"

    assert PrincipalRules("key", "RULE:(a|aa)+/x/, DEFAULT").user_of(name) is None
    assert KerberosRules("key", ["RULE:[1:$1]s/^(a|aa)+$/x/", "DEFAULT"]).user_of(f"{name}@A", "A") is None
    assert caplog.text.count("key takes too long") == 2


@pytest.mark.parametrize("rule", ["RULE:[1:$1]((a)", "RULE:[1:$1](a{5000})"])
def test_stored_rule_for_kerberos_with_a_refused_pattern_can_be_read(rule):
    assert "has an invalid pattern" in KerberosRules("key", [rule]).problem
