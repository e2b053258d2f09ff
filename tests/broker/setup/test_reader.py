"""Set-up files as people write and save them, and the mistakes that are found without a broker."""

from __future__ import annotations

import codecs
import re
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.setup import Setup, SetupError, read_setup, topics_from_variable

FILE = """\
# Zoë's shop
topics:
  orders:
    partitions: 3
    settings:
      cleanup.policy: [compact, delete]
groups:
  zoë:
    settings: {share.auto.offset.reset: earliest}
"""


@pytest.fixture(params=["libyaml", "python"])
def read(request, tmp_path, monkeypatch):
    """Reads a text as the file s.yaml. PyYAML can be installed without libyaml."""
    monkeypatch.chdir(tmp_path)
    if request.param == "python":
        monkeypatch.delattr(yaml, "CBaseLoader", raising=False)

    def read_text(content, **environment):
        Path("s.yaml").write_bytes(content.encode() if isinstance(content, str) else content)
        return read_setup("s.yaml", environment)

    return read_text


def mistake(read, content, **environment):
    with pytest.raises(SetupError) as raised:
        read(content, **environment)
    return str(raised.value)


def values(owner):
    return {name: setting.value for name, setting in owner.settings.items()}


@pytest.mark.parametrize(
    "saved",
    [
        codecs.BOM_UTF8 + FILE.encode(),
        codecs.BOM_UTF16_LE + FILE.replace("\n", "\r\n").encode("utf-16-le"),
        FILE.encode("utf-16-be"),
        FILE.replace("\n", "\r\n").encode(),
        FILE.replace("\n", "\r").encode(),
        FILE.replace("\n", "  \n").encode(),
        FILE.replace("\n", "\t\n").encode(),
        FILE.rstrip().encode(),
        FILE.encode() + b"\x1a",
        FILE.encode() + b"---\n",
    ],
    ids=[
        "bom",
        "powershell",
        "no-mark",
        "crlf",
        "cr",
        "spaces",
        "tabs",
        "no-last-break",
        "ctrl-z",
        "dashes",
    ],
)
def test_file_is_read_however_it_was_saved(read, saved):
    assert read(saved) == read(FILE)


def test_yaml_guesses_no_types(read):
    names = ["no", "on", "null", "010", "1e3", "0x1F", "1_000", "12:30", "2026-01-31", "1.10"]
    text = "topics:\n" + "".join(f"  {name}: {{partitions: 010}}\n" for name in names)
    text += "users:\n" + "".join(f"  {name}:\n    password: {name}\n" for name in names if name != "null")

    setup = read(text)

    assert {name: topic.partitions.number for name, topic in setup.topics.items()} == dict.fromkeys(names, 10)
    assert [user.password for user in setup.users.values()] == [name for name in names if name != "null"]


def test_anchors_share_settings(read):
    setup = read(
        "x-short: &short {retention.ms: 1000, segment.ms: 500}\n"
        "topics:\n  a: {settings: *short}\n  b:\n    settings: {retention.ms: 2000, <<: *short}\n"
    )

    assert values(setup.topics["a"]) == {"retention.ms": "1000", "segment.ms": "500"}
    assert values(setup.topics["b"]) == {"retention.ms": "2000", "segment.ms": "500"}


def test_names_can_have_anchors_and_be_aliases(read):
    setup = read("x-name: &group billing\ntopics:\n  &failed dlq.a:\ngroups:\n  *group : {settings: {queue: *failed}}")

    assert values(setup.groups["billing"]) == {"queue": "dlq.a"}


def test_unusual_names_that_can_exist_are_accepted(read):
    setup = read("acls:\n  - deny: User:CN=*.a,O=b\n    operations: read\n    groups: ['a, b', $Default, a$BC, '*']")

    assert [(acl.principal, acl.name) for acl in setup.acls] == [
        ("User:CN=*.a,O=b", name) for name in ("a, b", "$Default", "a$BC", "*")
    ]


def test_files_are_relative_to_the_setup_file(tmp_path):
    (tmp_path / "orders.txt").write_text("a\n")
    (tmp_path / "s.yaml").write_text("topics: {orders: {records: orders.txt}}")

    assert read_setup(tmp_path / "s.yaml").topics["orders"].records.path == str(tmp_path / "orders.txt")


ACL = "acls:\n  - topics: a\n    "
DENY = "acls:\n  - deny: User:a\n    operations: read\n    "
MISTAKES = [
    (DENY + "topics: [a*, ab]\n    pattern: prefixed", 4, "no wildcard"),
    (DENY + "topics: ['a,b', a]\n    pattern: prefixed", 4, "can match no topic"),
    (DENY + "topics: a*\n  - {deny: 'User:a', operations: write, topics: '*'}", 4, "no wildcard"),
    (DENY + "topics: a\n    hosts: [localhost, 127.0.0.1]", 5, "matches no client"),
    (ACL + "allow: User:a\n    operations: read\n    hosts: localhost", 5, "matches no client"),
    (DENY + "groups: !as-written [a*]", 4, "before a single name"),
    (DENY + "topics: salaries, bonuses", 4, "as [salaries, bonuses]"),
    (DENY + "groups: a,b", 4, "as [a,b]"),
    (DENY + "topics: salaries bonuses", 4, "can match no topic"),
    (DENY + "topics:\n      - a\n      - private.*", 6, "the * in private.* is no wildcard"),
    (DENY + "transactional_ids: 'pay-*'", 4, "the * in pay-* is no wildcard"),
    (DENY + "groups: '*'\n    pattern: prefixed", 4, "as a prefix"),
    (DENY + "topics: a\n    hosts: 10.0.0.*", 5, "matches no client"),
    (DENY + "topics: a\n    hosts: 0.0.0.0", 5, "* means all hosts"),
    (DENY + "topics: a\n    hosts: '::'", 5, "* means all hosts"),
    (ACL + "deny: Group:interns\n    operations: read", 3, "matches no client"),
    (ACL + "deny: Usr:a\n    operations: read", 3, "matches no client"),
    (ACL + "deny: User:a, User:b\n    operations: read", 3, "several principals"),
    (ACL + "deny: User:intern-*\n    operations: read", 3, "name each user"),
    (ACL + "deny: 'User: a'\n    operations: read", 3, "without a space"),
    (ACL + "deny: User:$APP_USER\n    operations: read", 3, "only a password"),
    ("users:\n  ${APP_USER}:\n    password: x", 2, "only a password"),
    ("groups:\n  app-${STAGE:-dev}:\n", 2, "only a password"),
    ("groups:\n  a:\n    settings:\n      errors.deadletterqueue.topic.name: dlq.${A}", 4, "only a password"),
    ("quotas:\n  - {user: '*', producer_byte_rate: 1}", 2, "write <default>"),
    ("quotas:\n  - {user: 'User:a', producer_byte_rate: 1}", 2, "did you mean a?"),
    ("topic:\n  a:\n", 1, "did you mean topics?"),
    ("Topics:\n  a:\n", 1, "did you mean topics?"),
    ("topics:\n  a:\n    partitons: 3\n", 3, "did you mean partitions?"),
    ("topics:\n  a:\n    replication-factor: 3\n", 3, "did you mean replicas?"),
    ("topics:\n  a:\n    config: {}\n", 3, "did you mean settings?"),
    ("topics:\n  a:\n    retention.ms: 1\n", 3, "put it below `settings:`"),
    ("groups:\n  a:\n    share.auto.offset.reset: earliest\n", 3, "put it below `settings:`"),
    ("topics:\n  a:\n  partitions: 3\n", 3, "indent it"),
    ("topics:\n  a:\n  settings:\n    retention.ms: 1\n", 3, "indent it"),
    ("topics:\n  a:\n    partitions: 1e3\n", 3, "whole number"),
    ("topics:\n  a:\n    partitions: 0\n", 3, "whole number from 1"),
    ("topics:\n  a:\n    replicas: 40000\n", 3, "from 1 to 32767"),
    ("topics:\n  a:\n    partitions:\n", 3, "has no value"),
    ("topics:\n  a:\n    partitions:3\n", 2, "a space after the colon"),
    ("topics:\n  - a\n", 1, "without `- `"),
    ("topics:\n  a:\n  b:\n  a:\n", 4, "a is given twice, also in line 2"),
    ("topics:\n  a:\ntopics:\n  b:\n", 3, "given twice"),
    ("topics:\n\ta:\n", 2, "tab"),
    ("topics:\n\xa0\xa0a:\n", 2, "U+00A0"),
    ("topics:\n  a:\n    partitions:\xa03\n", 3, "U+00A0"),
    ("```yaml\ntopics:\n  a:\n```\n", 1, "Markdown"),
    ("topics:\n  a: {partitions: 1\n  b:\n", 2, "brackets"),
    ('topics:\n  "a:\n  b:\n', 2, "quotation marks"),
    ("topics:\n    a:\n  b:\n", 3, "indentation"),
    ("topics:\n  a:\n---\ntopics:\n  b:\n", 3, "second document"),
    ("topics: !!python/object/apply:os.getcwd []\n", 1, "tags are not supported"),
    ("topics: &all\n  a: *all\n", 2, "no anchor before it"),
    ("topics:\n  a:\n    records: s.yml\n", 3, "s.yml does not exist; did you mean s.yaml?"),
    ("topics:\n  a:\n    records: {file: s.yaml, format: jsn}\n", 3, "did you mean json?"),
    ("topics:\n  __consumer_offsets:\n    records: s.yaml\n", 3, "belongs to the broker"),
    ('groups:\n  "\\ud800":\n', 2, ""),
    ('groups:\n  a: {settings: {b: "\\U99999999"}}\n', 2, ""),
    ("schemas:\n  a: s.yaml\n", 2, "needs a `type`"),
    ("schemas:\n  a: {file: s.yaml, schema: x, type: avro}\n", 2, "or its text as `schema`"),
    (
        "schemas:\n  a: &a {schema: x, type: avro}\n  b: {<<: *a, references: {a: {subject: a, version: 2}}}",
        3,
        "earlier_versions",
    ),
    (
        "mirrors:\n  a: &a {to: 'h:1', merge: true, topics: x, receive: p}\n  b: *a",
        3,
        "from-centre",
    ),
    ("schemas:\n  a: {file: s.yaml, type: avro, references: {b: a}}\n", 2, "circle"),
    (ACL + "allow: alice\n    operations: read\n", 3, "did you mean User:alice?"),
    (ACL + "allow: user:alice\n    operations: read\n", 3, "did you mean User:alice?"),
    (ACL + "allow: User:a\n    operations: [raed]\n", 4, "did you mean read?"),
    (ACL + "allow: User:a\n", 2, "needs `operations`"),
    (ACL + "allow: User:a\n    operations: read\n    groups: *\n", 5, "quotation marks"),
    (ACL + "allow: User:a\n    operations: read\n    cluster: no\n", 5, "use true, false"),
    ("quotas:\n  - user: a\n    producer_bytes_rate: 1\n", 3, "did you mean producer_byte_rate?"),
    ("quotas:\n  - user: a\n    producer_byte_rate: 1Mb\n", 3, "or for bytes 1MB"),
    ("quotas:\n  - user: a\n    request_percentage: 1MB\n", 3, "or for bytes 1MB"),
    (
        "quotas:\n  - {ip: '::1', connection_creation_rate: 1}\n  - {ip: '0::1', connection_creation_rate: 2}",
        3,
        "line 2",
    ),
]


@pytest.mark.parametrize(("text", "line", "advice"), MISTAKES, ids=[advice for *_, advice in MISTAKES])
def test_mistake_names_file_and_line(read, text, line, advice):
    message = mistake(read, text)

    assert message.startswith(f"s.yaml, line {line}: ")
    assert advice in message


def test_unreadable_files_are_named(read, tmp_path):
    assert mistake(read, "# nothing\n") == "s.yaml: the set-up file is empty"
    assert "not UTF-8 text (line 1)" in mistake(read, FILE.encode("latin-1"))
    with pytest.raises(SetupError, match="it is a directory"):
        read_setup(tmp_path)


@pytest.mark.exhaustive
def test_size_nesting_and_aliases_have_limits(read):
    aliases = "x-0: &a0 [x, x]\n" + "".join(f"x-{n}: &a{n} [*a{n - 1}, *a{n - 1}]\n" for n in range(1, 60))
    many = ",".join(f"a{n}" for n in range(400))
    principals = many.replace("a", "User:")

    assert "larger than 16 MiB" in mistake(read, "#" * 2**24 + "\n")
    assert "nested more than 16 levels" in mistake(read, "topics: " + "[" * 100_000)
    assert "with its aliases" in mistake(read, aliases)
    assert "more than 100,000 ACLs" in mistake(
        read, f"acls: [{{allow: [{principals}], topics: [{many}], operations: all}}]"
    )


def test_password_comes_from_the_environment(read):
    text = "users:\n  alice:\n    password: ${ALICE_PASSWORD}\n"

    setup = read(text, ALICE_PASSWORD=" hunter2 ")

    assert setup.users["alice"].password == " hunter2 "
    assert "hunter2" not in repr(setup)
    assert mistake(read, text, ALICE_PASWORD="x").endswith("ALICE_PASSWORD is not set; did you mean ALICE_PASWORD?")
    assert mistake(read, text, ALINE_PASSWORD="x", BILLING_PASSWORD="x").endswith("ALICE_PASSWORD is not set")
    assert mistake(read, text, ALICE_PASSWORD="").endswith("is empty")
    assert "write only ${NAME}" in mistake(read, text.replace("{", "").replace("}", ""), ALICE_PASSWORD="x")
    assert "quotation marks" in mistake(read, "users:\n  alice: {password: ${ALICE_PASSWORD}}\n")


@pytest.mark.parametrize(
    "user",
    [
        *(
            f"\n    password: {start}hunter2"
            for start in ["*", "!", "!a!", "&", "@", "%", "[", "{", '"', '"\\', "|", "${"]
        ),
        "\n    password: hunter2: x",
        "\n    password: {hunter2, hunter2}",
        "\n    password:hunter2",
        " {password:hunter2}",
        " {password: a,hunter2}",
        " hunter2",
    ],
)
def test_mistake_does_not_show_the_password(read, user):
    assert "unter2" not in mistake(read, f"users:\n  alice:{user}\n")


@given(
    st.lists(
        st.tuples(st.integers(0, len(FILE)), st.sampled_from(list("\n\t :-[]{}&*!|>'\"%#?,\\\0\x85<"))), max_size=4
    )
)
def test_damaged_file_is_read_or_refused_with_its_name(tmp_path_factory, insertions):
    text, path = FILE, tmp_path_factory.getbasetemp() / "damaged.yaml"
    for position, character in insertions:
        text = text[:position] + character + text[position:]
    path.write_text(text, encoding="utf-8")
    try:
        assert isinstance(read_setup(path), Setup)
    except SetupError as error:
        assert str(error).startswith(str(path))


def test_example_of_the_guide_is_valid(read):
    guide = (Path(__file__).parents[3] / "docs" / "guides" / "setup-file.md").read_text(encoding="utf-8")
    for name in ("orders.txt", "order.avsc", "prices.json"):
        Path(name).touch()

    setups = [
        read(text, ALICE_PASSWORD="x", CENTRE_PASSWORD="y")
        for text in re.findall(r"```yaml\n(.*?)```", guide, re.DOTALL)
    ]

    used = {section for section in Setup.__slots__ for setup in setups if getattr(setup, section)}
    assert used == set(Setup.__slots__) - {"warnings"}


# --- KAFKA_CREATE_TOPICS -------------------------------------------------------------------------------------------


def summary(setup):
    return [
        (name, topic.partitions and topic.partitions.number, topic.replicas and topic.replicas.number, values(topic))
        for name, topic in setup.topics.items()
    ]


@pytest.mark.parametrize(
    "text",
    ["a:3:1,b:1:2:compact", " a:3:1, b:1:2:compact,", "a:3:1,\nb:1:2:compact\n", '"a:3:1,b:1:2:compact"'],
)
def test_variable_lists_topics(text):
    assert summary(topics_from_variable(text)) == [("a", 3, 1, {}), ("b", 1, 2, {"cleanup.policy": "compact"})]


def test_variable_needs_only_names_and_can_have_two_policies():
    assert topics_from_variable("") == Setup()
    assert list(topics_from_variable("a:1:1,--b:1:1").topics) == ["a", "--b"]
    assert summary(topics_from_variable("a;b:2")) == [("a", None, None, {}), ("b", 2, None, {})]
    assert summary(topics_from_variable("a:1:1:compact,delete")) == [("a", 1, 1, {"cleanup.policy": "compact,delete"})]


def test_variable_takes_settings_as_options():
    text = "a:1:1:compact --config=segment.ms=5 --config x=y,b:2:1: --config cleanup.policy=compact,delete,c"

    assert summary(topics_from_variable(text)) == [
        ("a", 1, 1, {"cleanup.policy": "compact", "segment.ms": "5", "x": "y"}),
        ("b", 2, 1, {"cleanup.policy": "compact,delete"}),
        ("c", None, None, {}),
    ]


@pytest.mark.parametrize("text", ["a:1:1 --if-not-exists", "a:1:1 --config", "a --config x", "--config x=y"])
def test_other_options_in_the_variable_do_not_become_topics(text):
    with pytest.raises(SetupError, match="KEY=VALUE"):
        topics_from_variable(text)


@pytest.mark.parametrize("text", ["a:x:1", "a:1:0", ":1:1", "a:1:1:compact:more", "a:1:1,a:2:1"])
def test_mistake_in_the_variable_is_named(text):
    with pytest.raises(SetupError, match=f"^KAFKA_CREATE_TOPICS, {text.rpartition(',')[2]}: "):
        topics_from_variable(text)


def test_second_setup_decides_about_a_topic_of_both(read):
    both = topics_from_variable("a:1:1,orders:9:1") | read(FILE)

    assert summary(both) == [("a", 1, 1, {}), ("orders", 3, None, {"cleanup.policy": "compact,delete"})]
    assert list(both.groups) == ["zoë"]


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("groups:\n  %s:\n", "${A}"),
        ("users:\n  %s: {password: x}", "$APP_USER"),
        ("groups: {a: {settings: {b: %s}}}", "'$(A)'"),
        (DENY + "groups: [%s]", "'pay-*'"),
        (DENY + "groups: %s", "a, b"),
        (DENY + "groups: a\n    hosts: %s", "web"),
        (ACL + "deny: %s\n    operations: read", "Group:staff"),
        ("quotas: [{client: %s, producer_byte_rate: 1}]", "'*'"),
    ],
)
def test_refused_name_is_accepted_when_it_has_the_tag_that_the_refusal_names(read, text, name):
    assert "put !as-written before it" in mistake(read, text % name, APP_USER="a")

    setup = read(text % f"!as-written {name}", APP_USER="a")

    assert repr(name.strip("'")) in repr(setup)


def test_password_with_the_tag_is_no_variable(read):
    assert read("users: {a: {password: !as-written '${A}'}}", A="x").users["a"].password == "${A}"


@pytest.mark.parametrize("name", ["$SYS-bridge", "sales,eu", "jobs-*"])
def test_unusual_name_of_a_group_needs_no_tag_when_nothing_is_denied(read, name):
    setup = read(f"groups:\n  {name}:\nacls:\n  - allow: User:a\n    operations: read\n    groups: {name}")

    assert list(setup.groups) == [name]
    assert repr(name) in repr(setup.acls)
