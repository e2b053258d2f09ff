"""Every plan has one shape, and every front end that offers it obtains the consent that it needs."""

import importlib
import inspect
import io
import json
import pkgutil
import re
import shlex
import sys
from contextlib import closing, nullcontext

import pytest
from support.plan_cases import (
    ACCEPTANCE,
    CASES,
    NONE,
    mirrored,
    registry,
    with_copy,
    with_copy_elsewhere,
    with_group,
    with_mirror,
)
from support.processes.console_client import CHANGED, ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import wait_until

from millstream.broker import operations
from millstream.broker.client.errors import ClientError
from millstream.broker.client.group_consumer import Membership
from millstream.broker.client.groups import describe_group
from millstream.broker.client.mirrors import MirrorStatus, require_outgoing
from millstream.broker.operations.plan import Plan
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.testing.cluster_client import ClusterClient

# Only `Cluster` offers this plan, and it has its own test here.
OF_CLUSTER = "MemberRemoval"


@pytest.fixture(scope="module")
def shared_node(tmp_path_factory):
    admin_port, registry_port = map(str, free_ports(2))
    settings = {"admin.port": admin_port, "schema.registry.enable": "true", "schema.registry.port": registry_port}
    settings["log.retention.check.interval.ms"] = "86400000"
    with (
        ThreadNode(tmp_path_factory.mktemp("other")) as other,
        ThreadNode(tmp_path_factory.mktemp("node"), settings) as node,
    ):
        node.other = other
        yield node


@pytest.fixture
def case():
    return None


@pytest.fixture
def node(shared_node, case, tmp_path):
    with case.cluster(tmp_path) if case and case.cluster else nullcontext(shared_node) as node:
        yield node


@pytest.fixture
def filled(shared_node, topic):
    """Replaces the words in capitals of a case."""
    words = {"NAME": topic, "OTHER": shared_node.other.bootstrap, "DIRECTORY": str(shared_node.directory)}
    return lambda text: re.sub("|".join(words), lambda word: words[word[0]], text)


@pytest.fixture
def command(node, shared_node, filled, message, monkeypatch):
    """With `typed`, the command runs at a terminal."""
    monkeypatch.setenv("MILLSTREAM_SCHEMA_REGISTRY", registry(shared_node).address)

    def call(words, typed=None, code=0):
        with monkeypatch.context() as patch:
            patch.setattr("sys.stdin", io.StringIO(typed or ""))
            for stream in (sys.stdin, sys.stderr):
                patch.setattr(stream, "isatty", lambda: typed is not None)
            return message(*shlex.split(filled(words)), "-b", node.bootstrap, code=code)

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

    assert sorted(plan.__name__ for plan in plans) == sorted({*(name.split()[0] for name in CASES), OF_CLUSTER})
    for plan in plans:
        assert inspect.signature(plan.apply).parameters == inspect.signature(Plan.apply).parameters, plan


@cases_with(lambda case: case.command)
def test_command_shows_the_plan_and_obtains_its_consent(node, topic, filled, command, case):
    case.prepare(node, topic)
    sentence = filled(case.sentence)

    assert sentence in command(case.dry_run or f"{case.command} --dry-run", typed="")
    if case.consent is not NONE:
        assert sentence in command(case.command, typed="no\n", code=1)
    if case.consent is ACCEPTANCE:
        assert case.option in command(case.command, code=1)
    assert not case.is_applied(node, topic)

    assert sentence in command(case.command + (f" {case.option}" if case.consent is ACCEPTANCE else ""))
    wait_until(lambda: case.is_applied(node, topic))


@cases_with(lambda case: case.path)
def test_page_shows_the_plan_and_obtains_its_consent(node, topic, filled, case):
    case.prepare(node, topic)
    console = ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")
    path, form = filled(case.path), json.loads(filled(json.dumps(case.form)))

    answer = console.submit(path, **form)
    if case.consent is ACCEPTANCE:
        assert case.sentence in console.refusal(path, form)[1]
    if case.sentence:
        assert filled(case.sentence) in answer.text and not case.is_applied(node, topic)
        answer = answer.confirm(**({"confirm": topic} if 'name="confirm"' in answer.html else {}))

    assert answer == CHANGED
    wait_until(lambda: case.is_applied(node, topic))


@cases_with(lambda case: case.file)
def test_file_shows_the_plan_and_obtains_its_consent(node, topic, filled, command, tmp_path, case):
    case.prepare(node, topic)
    (file := tmp_path / "setup.yaml").write_text(filled(case.file))

    assert case.sentence in command(f"apply {file} --dry-run", code=3)
    if case.file_consent is ACCEPTANCE:
        assert case.file_option in command(f"apply {file}", code=3)
    assert not case.is_applied(node, topic)

    assert case.sentence in command(f"apply {file} {case.file_option}")
    assert case.is_applied(node, topic)


def test_cluster_removes_a_member_without_a_question(node, topic):
    node.create(topic)
    Membership(node.client, topic, topic).join()

    with closing(ClusterClient(node.bootstrap)) as cluster:
        cluster.expire_session(topic)

    assert describe_group(node.client, topic).members == []


@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        ("skip NAME NAME:0 7", "has no record at offset 7"),
        ("skip NAME NAME:1 0", "does not send"),
        ("remove-site NAME", "there is no site"),
    ],
)
@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_change_of_an_outgoing_mirror_and_its_dry_run_are_refused_alike(node, topic, command, words, refusal, option):
    node.create(topic, "a")
    with_mirror(node, topic, "out")
    wait_until(lambda: [each.lag for each in mirrored(node, topic)] == [0])

    assert refusal in command(f"mirrors {words} {option}", code=1)


def test_mirror_into_an_existing_topic_asks_nothing_if_no_record_is_lost(node, topic, command):
    with_copy_elsewhere(node, topic)

    said = command("mirrors create NAME --from OTHER --topics NAME --schema-registry '' --existing", typed="no\n")

    assert "Copying 1 topic" in said


def test_dry_run_of_an_alteration_is_refused_like_the_change(node, topic, command):
    with_copy(node, topic)

    assert "prefix of a mirror cannot" in command("mirrors alter NAME --set mirror.topic.prefix=a. --dry-run", code=1)


def test_dry_run_of_an_acceptance_counts_the_losses_of_an_outgoing_mirror(node, topic, command):
    node.create(topic, "a")
    with_mirror(node, topic, "out")
    wait_until(lambda: [each.lag for each in mirrored(node, topic)] == [0])

    assert "about 0 lost records" in command("mirrors accept-loss NAME --dry-run")
    assert "Nothing to skip" in command("mirrors skip NAME NAME:0 0", typed="")


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_incompatible_schema_is_refused_unless_the_subject_has_it(node, topic, command, tmp_path, option):
    for kind in ("int", "long", "string"):
        (tmp_path / f"{kind}.avsc").write_text(f'"{kind}"')
    for kind in ("int", "long"):
        command(f"schemas create NAME {tmp_path}/{kind}.avsc")

    assert "nothing was created" in command(f"schemas create NAME {tmp_path}/string.avsc {option}", code=1)
    assert "was changed" in command(f"schemas create NAME {tmp_path}/int.avsc {option}")
    assert registry(node).get(f"/subjects/{topic}/versions") == [1, 2]


@pytest.mark.parametrize("option", ["", "--dry-run"])
@pytest.mark.parametrize(
    ("mode", "creation_code", "deletion_code"),
    [("READWRITE", 0, 0), ("READONLY", 1, 1), ("READONLY_OVERRIDE", 1, 1), ("IMPORT", 1, 0)],
)
def test_mode_refuses_a_change_of_schemas_and_its_dry_run_alike(
    node, topic, command, tmp_path, option, mode, creation_code, deletion_code
):
    for kind in ("int", "long"):
        (tmp_path / f"{kind}.avsc").write_text(f'"{kind}"')
    command(f"schemas create NAME {tmp_path}/int.avsc")
    registry(node).ask("PUT", f"/mode/{topic}?force=true", {"mode": mode})

    command(f"schemas create NAME {tmp_path}/int.avsc {option}")
    command(f"schemas create NAME {tmp_path}/long.avsc {option}", code=creation_code)
    command(f"schemas delete NAME {option}", code=deletion_code)


@pytest.mark.parametrize("option", ["", "--dry-run"])
@pytest.mark.parametrize(("read_only", "code"), [("NAME", 1), ("NAME-alias", 0)])
def test_alias_has_the_mode_of_its_subject(node, topic, command, filled, tmp_path, option, read_only, code):
    (tmp_path / "int.avsc").write_text('"int"')
    registry(node).ask("PUT", f"/config/{topic}-alias", {"alias": topic})
    registry(node).ask("PUT", f"/mode/{filled(read_only)}", {"mode": "READONLY"})

    command(f"schemas create NAME-alias {tmp_path}/int.avsc {option}", code=code)


def test_outgoing_mirror_is_not_changed_while_no_node_reports_on_it():
    status = MirrorStatus("up", settings={"mirror.direction": "out"}, problem="its node does not answer")

    with pytest.raises(ClientError, match="nothing has changed: its node does not answer"):
        require_outgoing(status)
    status.node_id = 0  # now the problem is only that of its target
    require_outgoing(status)


def test_dry_run_does_not_count_the_losses_of_an_incoming_mirror(node, topic, command):
    with_copy(node, topic)

    assert "is for mirrors with --to" in command("mirrors accept-loss NAME --dry-run", code=1)


@pytest.mark.parametrize("case", [CASES["Unregistration"]])
def test_dry_run_does_not_show_unknown_damage_as_none(node, topic, command, case):
    case.prepare(node, topic)

    assert "The damage is not known for node 2" in command("partitions check NAME --give-up --dry-run", code=1)
    assert "needs --give-up" in command("partitions check NAME --dry-run", code=2)


def test_dry_run_names_no_damage_in_an_intact_partition(node, topic, command):
    node.create(topic, "a")

    said = command("partitions check NAME --give-up --dry-run")

    assert "not known" not in said and "has repaired" not in said and "gives up the offsets" not in said


@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        ("users set NAME --dry-run --data DIRECTORY", "leave out --data"),
        ("mirrors create NAME --to OTHER --set mirror.renamed.from=old", "only for merging mirrors"),
    ],
)
def test_options_that_do_not_fit_together_are_refused(filled, shared_node, capfd, words, refusal):
    address = [] if "--data" in words else ["-b", shared_node.bootstrap]

    assert run([*shlex.split(filled(words)), *address])
    assert refusal in " ".join(capfd.readouterr().err.split())


def test_dry_run_prints_the_plan_as_json(node, topic, command):
    with_group(node, topic)

    shown = json.loads(command("topics delete NAME --dry-run --json"))

    [plan] = shown["plans"]
    assert (shown["executed"], plan["consent"], plan["title"]) == (False, "question", f"Delete the topic {topic}")


@pytest.mark.parametrize("words", ["topics delete", "groups delete", "schemas delete", "users delete"])
def test_dry_run_fails_like_the_change_of_something_that_is_missing(command, topic, words):
    assert topic in command(f"{words} NAME --dry-run", code=1)
