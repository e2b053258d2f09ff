"""`millstream acls`, also with the options of kafka-acls."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator

import pytest
from support.processes.broker_process import BrokerProcess

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

Run = Callable[..., str]


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    with BrokerProcess(tmp_path_factory.mktemp("secured"), settings) as running:
        yield running


@pytest.fixture
def acls(secured: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> Run:
    """Runs `millstream acls` and checks its exit code. Returns stdout, or stderr if `code` is not 0."""

    def call(arguments: str, code: int = 0) -> str:
        capfd.readouterr()
        exit_code = run(["acls", *arguments.split(" "), "--bootstrap-server", secured.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.err if code else output.out

    return call


def listed(output: str) -> list[str]:
    return sorted(" ".join(row.values()) for row in json.loads(output))


def test_entries_are_created_listed_and_deleted(acls: Run) -> None:
    acls("create --allow User:a --producer --topic one --transactional-id tx")
    acls("create --allow User:b --allow-host 10.0.0.1 --operation describe-configs --topic on --pattern prefixed")
    acls("create --deny User:b --cluster")

    assert listed(acls("list --topic one --json")) == [
        "User:a * allow create topic literal one",
        "User:a * allow describe topic literal one",
        "User:a * allow write topic literal one",
        "User:b 10.0.0.1 allow describe-configs topic prefixed on",
    ]
    assert listed(acls("list --principal User:b --json")) == [
        "User:b * deny all cluster literal kafka-cluster",
        "User:b 10.0.0.1 allow describe-configs topic prefixed on",
    ]
    assert listed(acls("delete --allow User:a --operation write --topic one --json")) == [
        "User:a * allow write topic literal one"
    ]
    assert len(listed(acls("delete --principal User:a --principal User:b --json"))) == 6
    assert listed(acls("list --json")) == []


def test_options_of_kafka_acls_work(acls: Run) -> None:
    acls(
        "--add --allow-principal User:* --deny-principal User:eve --deny-host 10.0.0.2 --operation Read --topic t "
        "--resource-pattern-type prefixed"
    )
    acls("--add --allow-principal User:c --consumer --topic t2 --group g")
    assert listed(acls("--list --topic t --resource-pattern-type prefixed --json")) == [
        "User:* * allow read topic prefixed t",
        "User:eve 10.0.0.2 deny read topic prefixed t",
    ]
    acls("--remove --topic t --resource-pattern-type prefixed --force")
    assert listed(acls("--list --json")) == [
        "User:c * allow describe topic literal t2",
        "User:c * allow read group literal g",
        "User:c * allow read topic literal t2",
    ]
    acls("--remove --allow-principal User:c --force")


def test_incomplete_and_invalid_entries_are_rejected(acls: Run) -> None:
    assert "name a principal" in acls("create --topic t", code=2)
    assert "not an operation" in acls("create --allow User:a --topic t --operation fly", code=2)
    assert "name a principal or a resource" in acls("delete", code=2)
    assert "User:alice" in acls("create --allow alice --topic t", code=2)


@pytest.mark.parametrize(
    "options",
    ["--topic a,b", "--topic a.*", "--group * --pattern prefixed", "--cluster --deny-host web", "--producer --group g"],
)
def test_entry_that_would_deny_nothing_is_refused(acls, options):
    acls(f"create --deny User:nothing {options}", code=2)

    assert listed(acls("list --principal User:nothing --json")) == []


def test_entry_that_seems_to_deny_nothing_is_created_when_it_is_meant_as_written(acls):
    acls("create --deny User:meant --group jobs-* --as-written")

    assert listed(acls("delete --principal User:meant --json")) == ["User:meant * deny all group literal jobs-*"]


def test_role_is_removed_without_the_other_permissions(acls):
    entry = "--allow-principal User:role --topic t --group g --resource-pattern-type PREFIXED"
    acls(f"--add {entry} --producer --operation Delete")

    acls(f"--remove {entry} --producer --force")

    left = listed(acls("delete --principal User:role --json"))
    assert left == ["User:role * allow delete group prefixed g", "User:role * allow delete topic prefixed t"]


def test_entries_can_be_for_tokens_and_their_owners(acls):
    acls("--add --allow-principal User:owner --delegation-token t --user-principal User:b")

    assert listed(acls("delete --principal User:owner --json")) == [
        "User:owner * allow all delegation-token literal t",
        "User:owner * allow all user literal User:b",
    ]


def test_blanks_around_a_name_are_ignored(secured, capfd) -> None:
    arguments = ["acls", "create", "--allow", "User:blank", "--topic", " z", "-b", secured.bootstrap]
    assert run(arguments) == 0
    assert run(["acls", "list", "--topic", "z", "--json", "-b", secured.bootstrap]) == 0
    assert listed(capfd.readouterr().out) == ["User:blank * allow all topic literal z"]


def test_error_says_that_the_valid_entries_were_created(acls: Run) -> None:
    said = acls("create --allow User:half --deny User:half --deny-host 10.0.0.0/99 --topic half --as-written", code=1)

    assert "has made 1 of the 2 changes" in said
    assert listed(acls("delete --principal User:half --json")) == ["User:half * allow all topic literal half"]


@pytest.mark.parametrize(
    "line",
    [
        "acls create --allow User:bob --deny-host 10.0.0.1",
        "acls create --deny User:bob --allow-host 10.0.0.1",
        "acls delete --allow-host 10.0.0.1",
        "acls delete --principal User:eve --allow-host 10.0.0.1",
        "acls delete --principal User:eve --allow User:eve",
        "kafka-acls --remove --allow-host 10.0.0.1",
    ],
)
def test_option_that_would_not_limit_the_command_is_refused(acls, secured, line):
    acls("create --deny User:eve --topic hosts")

    assert run([*line.split(), "--topic", "hosts", "-b", secured.bootstrap])

    assert listed(acls("delete --topic hosts --json")) == ["User:eve * deny all topic literal hosts"]


def test_kafkas_tool_ignores_a_host_without_its_principal(acls, secured, capfd):
    options = ["--allow-principal", "User:host", "--deny-host", "10.0.0.1", "--topic", "host", "-b", secured.bootstrap]
    for action in (["--add"], ["--remove", "--force"]):
        assert run(["kafka-acls", *action, *options]) == 0
        assert "--deny-host has no effect" in capfd.readouterr().err
    assert listed(acls("list --principal User:host --json")) == []


def test_kafkas_tool_deletes_only_the_entry_that_its_options_create(acls, secured):
    for options in ("", " --deny-host 10.0.0.1", " --operation write"):
        acls(f"create --deny User:exact --topic t{options}")

    assert (
        run(["kafka-acls", "--remove", "--deny-principal", "User:exact", "--topic", "t", "-b", secured.bootstrap]) == 0
    )

    assert listed(acls("delete --deny User:exact --topic t --json")) == [
        "User:exact * deny write topic literal t",
        "User:exact 10.0.0.1 deny all topic literal t",
    ]


def test_pattern_limits_a_filter_without_a_resource(acls):
    literal, prefixed = [f"User:kinds * deny all topic {each} t" for each in ("literal", "prefixed")]
    for pattern in ("literal", "prefixed"):
        acls(f"create --deny User:kinds --topic t --pattern {pattern}")

    assert listed(acls("list --principal User:kinds --pattern prefixed --json")) == [prefixed]
    assert listed(acls("delete --principal User:kinds --pattern literal --json")) == [literal]
    assert listed(acls("delete --principal User:kinds --json")) == [prefixed]
