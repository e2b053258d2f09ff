"""Every plan has one shape, and every front end that offers it obtains the consent that it needs."""

import importlib
import inspect
import io
import json
import pkgutil
import shlex
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from support.processes.console_client import CHANGED, ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker import operations
from millstream.broker.client.comparing import Log
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.transactions import open_transactions
from millstream.broker.client.users import Credential, alter_user, describe_users
from millstream.broker.operations.plan import Consent, Plan

NONE, QUESTION, ACCEPTANCE = Consent


@dataclass
class Case:
    """A change of the topic, group, user or subject NAME, as each front end expresses it.

    `sentence` is its loss. `file_consent` is what a set-up file needs, and `file_option` gives that."""

    prepare: Callable
    is_applied: Callable
    consent: Consent
    sentence: str
    command: str
    path: str = ""
    form: dict = field(default_factory=dict)
    file: str = ""
    file_consent: Consent = QUESTION
    file_option: str = ""


def with_records(node, name, **configs):
    node.create(name, configs=configs)
    node.write(name, "ab", timestamp=NOW_MS - 86_400_000)


def compacted(node, name):
    with_records(node, name, **{"cleanup.policy": "compact"})


def with_group(node, name):
    with_records(node, name)
    commit_offsets(node.client, name, {(name, 0): 1})


def with_user(node, name):
    alter_user(node.client, name, set=[Credential("SCRAM-SHA-256", 4096, "secret")])


def with_transaction(node, name):
    node.create(name)
    node.begin(name, "a")


def with_subject(node, name):
    registry(node).ask("POST", f"/subjects/{name}/versions", {"schema": '"string"'})


def first_value(node, name):
    log = Log(node.client, (name, 0))
    return next(iter(log.records(log.start(), log.end()))).value


def registry(node):
    return RegistryClient(f"http://127.0.0.1:{node.settings['schema.registry.port']}", timeout_s=30, tls=None)


def image(node):
    return node.services.metadata.image


CASES = {
    "SettingsChange": Case(
        with_records,
        lambda node, name: "retention.ms" in image(node).topic_configs(name),
        QUESTION,
        "older than 60 min",
        "configs alter topic NAME --set retention.ms=1h",
        "/topics/NAME/settings",
        {"name": "retention.ms", "value": "1h"},
        "topics: {NAME: {settings: {retention.ms: 1h}}}",
        ACCEPTANCE,
        "--accept-loss",
    ),
    "Growth": Case(
        with_records,
        lambda node, name: len(node.client.partitions(name)) == 2,
        QUESTION,
        "Most keys get another partition",
        "topics alter NAME -p 2",
        "/topics/NAME/partitions",
        {"partitions": "2"},
        "topics: {NAME: {partitions: 2}}",
    ),
    "Growth of a compacted topic": Case(
        compacted,
        lambda node, name: len(node.client.partitions(name)) == 2,
        ACCEPTANCE,
        "even after a tombstone",
        "topics alter NAME -p 2",
        "/topics/NAME/partitions",
        {"partitions": "2"},
    ),
    "TopicDeletion": Case(
        with_group,
        lambda node, name: image(node).topic(name) is None,
        QUESTION,
        "lose their offsets there: NAME",
        "topics delete NAME",
        "/topics/NAME/delete",
    ),
    "RecordDeletion": Case(
        with_records,
        lambda node, name: node.read(name) == "",
        ACCEPTANCE,
        "Nobody can restore deleted messages",
        "topics empty NAME",
        "/topics/NAME/deletion",
        {"offsets": '{"0": 2}'},
    ),
    "Erasure": Case(
        compacted,
        lambda node, name: first_value(node, name) == b"b",
        ACCEPTANCE,
        "cannot be restored",
        "records erase NAME --key a",
        "/topics/NAME/erasure",
        {"key": "a"},
    ),
    "Reset": Case(
        with_group,
        lambda node, name: committed_offsets(node.client, name) == {(name, 0): 2},
        NONE,  # --execute is the answer to its question
        "skips the messages of 1 offset",
        "groups reset-offsets NAME --all-topics --to-latest --execute",
        "/groups/NAME/offsets",
        {"offsets": '{"NAME": {"0": 2}}'},
    ),
    "GroupDeletion": Case(
        with_group,
        lambda node, name: not committed_offsets(node.client, name),
        QUESTION,
        "loses its offsets in NAME",
        "groups delete NAME",
        "/groups/NAME/delete",
    ),
    "AccessChange": Case(
        with_user,
        lambda node, name: name not in describe_users(node.client),
        QUESTION,
        "can no longer log in as NAME",
        "users delete NAME",
        "/access/users/delete",
        {"name": "NAME"},
    ),
    "Abort": Case(
        with_transaction,
        lambda node, name: not open_transactions(node.client, [(name, 0)]),
        QUESTION,
        "never get its messages",
        "transactions abort NAME -p 0 --start-offset 0",
        "/transactions/abort",
        {"topic": "NAME", "partition": "0", "start_offset": "0"},
    ),
    "SubjectDeletion": Case(
        with_subject,
        lambda node, name: name not in registry(node).get("/subjects"),
        QUESTION,
        "It loses 1 version",
        "schemas delete NAME",
        "/schemas/NAME/delete",
    ),
    "SubjectDeletion for good": Case(
        with_subject,
        lambda node, name: name not in registry(node).get("/subjects?deleted=true"),
        ACCEPTANCE,
        "may become unreadable",
        "schemas delete NAME --permanent",
    ),
    "RegistryChange": Case(
        with_subject,
        lambda node, name: registry(node).get(f"/config/{name}") == {"compatibilityLevel": "FULL"},
        NONE,
        "",
        "schemas alter NAME --compatibility full",
        "/schemas/NAME/compatibility",
        {"level": "FULL"},
    ),
}
# These plans need several nodes, another cluster or running workers. The tests that have those run them.
ELSEWHERE = {
    "Election": "cluster/test_operator_commands.py",
    "LevelChange": "cluster/test_operator_commands.py",
    "MemberRemoval": "broker/operations/test_groups_front_ends.py",
    "MirrorChange": "broker/extensions/console/test_mirror_pages.py",
    "MovePlan": "broker/operations/test_moves_front_ends.py",
    "Redrive": "broker/operations/test_groups_front_ends.py",
    "SiteRemoval": "broker/extensions/mirrors/test_fleet.py",
    "Unregistration": "broker/operations/test_moves_front_ends.py",
    "VoterAddition": "cluster/test_operator_commands.py",
    "VoterRemoval": "cluster/test_operator_commands.py",
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    admin_port, registry_port = map(str, free_ports(2))
    settings = {"admin.port": admin_port, "schema.registry.enable": "true", "schema.registry.port": registry_port}
    with ThreadNode(
        tmp_path_factory.mktemp("node"), settings | {"log.retention.check.interval.ms": "86400000"}
    ) as node:
        yield node


@pytest.fixture
def command(node, topic, message, monkeypatch):
    """With `typed`, the command runs at a terminal."""
    monkeypatch.setenv("MILLSTREAM_SCHEMA_REGISTRY", registry(node).address)

    def call(words, typed=None, code=0):
        with monkeypatch.context() as patch:
            patch.setattr("sys.stdin", io.StringIO(typed or ""))
            for stream in (sys.stdin, sys.stderr):
                patch.setattr(stream, "isatty", lambda: typed is not None)
            return message(*shlex.split(words.replace("NAME", topic)), "-b", node.bootstrap, code=code)

    return call


def cases_with(front_end):
    return pytest.mark.parametrize(
        "case", [pytest.param(case, id=name) for name, case in CASES.items() if front_end(case)]
    )


def all_plans():
    modules = [
        importlib.import_module(f"{operations.__name__}.{name}")
        for _, name, _ in pkgutil.iter_modules(operations.__path__)
    ]
    classes = {member for module in modules for _, member in inspect.getmembers(module, inspect.isclass)}
    return [plan for plan in classes if issubclass(plan, Plan) and plan is not Plan]


def test_every_plan_has_the_same_apply_and_a_case():
    plans = all_plans()

    assert sorted(plan.__name__ for plan in plans) == sorted({*(name.split()[0] for name in CASES), *ELSEWHERE})
    assert all((Path(__file__).parents[2] / file).exists() for file in ELSEWHERE.values())
    for plan in plans:
        assert inspect.signature(plan.apply).parameters == inspect.signature(Plan.apply).parameters, plan


@cases_with(lambda case: case.command)
def test_command_shows_the_plan_and_obtains_its_consent(node, topic, command, case):
    case.prepare(node, topic)
    sentence = case.sentence.replace("NAME", topic)

    assert sentence in command(f"{case.command} --dry-run", typed="")
    if case.consent is not NONE:
        assert sentence in command(case.command, typed="no\n", code=1)
    if case.consent is ACCEPTANCE:
        assert "--yes" in command(case.command, code=1)
    assert not case.is_applied(node, topic)

    assert sentence in command(case.command + (" --yes" if case.consent is ACCEPTANCE else ""))
    wait_until(lambda: case.is_applied(node, topic))


@cases_with(lambda case: case.path)
def test_page_shows_the_plan_and_obtains_its_consent(node, topic, case):
    case.prepare(node, topic)
    console = ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")
    path, form = case.path.replace("NAME", topic), json.loads(json.dumps(case.form).replace("NAME", topic))

    answer = console.submit(path, **form)
    if case.consent is ACCEPTANCE:
        assert case.sentence in console.refusal(path, form)[1]
    if case.sentence:
        assert case.sentence.replace("NAME", topic) in answer.text and not case.is_applied(node, topic)
        answer = answer.confirm(**({"confirm": topic} if 'name="confirm"' in answer.html else {}))

    assert answer == CHANGED
    wait_until(lambda: case.is_applied(node, topic))


@cases_with(lambda case: case.file)
def test_file_shows_the_plan_and_obtains_its_consent(node, topic, command, tmp_path, case):
    case.prepare(node, topic)
    (file := tmp_path / "setup.yaml").write_text(case.file.replace("NAME", topic))

    assert case.sentence in command(f"apply {file} --dry-run", code=3)
    if case.file_consent is ACCEPTANCE:
        assert case.file_option in command(f"apply {file}", code=3)
    assert not case.is_applied(node, topic)

    assert case.sentence in command(f"apply {file} {case.file_option}")
    assert case.is_applied(node, topic)


def test_dry_run_prints_the_plan_as_json(node, topic, command):
    with_group(node, topic)

    shown = json.loads(command("topics delete NAME --dry-run --json"))

    [plan] = shown["plans"]
    assert (shown["executed"], plan["consent"], plan["title"]) == (False, "question", f"Delete the topic {topic}")


@pytest.mark.parametrize("words", ["topics delete", "groups delete", "schemas delete", "users delete"])
def test_dry_run_fails_like_the_change_of_something_that_is_missing(command, topic, words):
    assert topic in command(f"{words} NAME --dry-run", code=1)
