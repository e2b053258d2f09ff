"""Health fails with `setup_held_back` while a start holds an entry of its set-up file back."""

import shlex

import pytest
from support.thread_node import ThreadNode

from millstream.broker.tools.cli.app import run

COMPACT = "topics: {customers: {settings: {cleanup.policy: compact}}}"


@pytest.fixture
def file(tmp_path):
    (tmp_path / "my setup.yaml").write_text("topics: {customers: {partitions: 1}}")
    return tmp_path / "my setup.yaml"


@pytest.fixture
def node(tmp_path, file):
    (tmp_path / "keys.txt").write_text("anna:old\nanna:new\n")
    with ThreadNode(tmp_path / "node", {"setup.file": str(file)}) as node:
        node.set_up()
        assert command(node, "produce customers -K: --file", tmp_path / "keys.txt") == 0
        yield node


def restart(node, file, text):
    file.write_text(text)
    node.stop()
    node.start().set_up()


def command(node, words, *more):
    return run([*shlex.split(words), *map(str, more), "-b", node.bootstrap])


def health(node, capfd):
    capfd.readouterr()
    return command(node, "cluster health"), " ".join("".join(capfd.readouterr()).split())


def test_health_fails_after_every_start_until_its_command_has_run(node, file, capfd):
    remedy = f"apply {shlex.quote(str(file))} --accept-loss"
    for _ in range(2):
        restart(node, file, COMPACT)
        code, text = health(node, capfd)
        assert code == 1
        assert "customers-0 (cleanup.policy=compact)" in text and f"millstream {remedy}" in text
        assert command(node, "apply", file) == 3

    assert command(node, remedy) == 0

    assert health(node, capfd)[0] == 0
    assert command(node, "configs alter topic customers --set cleanup.policy=delete") == 0
    assert health(node, capfd)[0] == 0


@pytest.mark.parametrize(
    "decision", ["configs alter topic customers --set cleanup.policy=compact", "topics delete customers", None]
)
def test_health_returns_after_any_other_decision(node, file, capfd, decision):
    restart(node, file, COMPACT)

    if decision is None:
        restart(node, file, "topics: {customers: }")
    else:
        assert command(node, decision) == 0

    assert health(node, capfd)[0] == 0


def test_health_fails_until_held_back_partitions_are_added(node, file, capfd):
    assert command(node, "configs alter topic customers --set cleanup.policy=compact") == 0
    restart(node, file, "topics: {customers: {partitions: 2}}")

    code, text = health(node, capfd)

    assert code == 1 and "customers-0 (--partitions 2)" in text
    assert command(node, "topics alter customers --partitions 2 --yes") == 0
    assert health(node, capfd)[0] == 0


def test_cluster_is_healthy_with_harmless_entries_manual_changes_and_more_partitions(node, file, capfd):
    text = "topics: {customers: {partitions: 1, settings: {retention.ms: -1}}, new: {settings: {retention.ms: 1}}}"
    restart(node, file, text)
    assert command(node, "configs alter topic customers --set retention.ms=99999999999") == 0
    assert command(node, "topics alter customers --partitions 3") == 0

    restart(node, file, text.replace("partitions: 1", "partitions: 2"))

    assert health(node, capfd)[0] == 0


@pytest.mark.parametrize("keys", ["topics: customers", "topics: customers, settings: {mirror.renamed.from: north}"])
def test_site_starts_under_its_former_name_and_fails_health_while_a_renaming_drops_a_topic(
    tmp_path, node, file, capfd, keys
):
    def start_with(name, keys):
        restart(node, file, f"mirrors: {{{name}: {{to: '{centre.bootstrap}', merge: true, {keys}}}}}")
        text = " ".join(health(node, capfd)[1].split())
        assert "Otherwise delete the mirror" not in text
        return [*node.services.metadata.image.mirrors], "cannot be renamed: north" in text

    node.create("alarms")
    with ThreadNode(tmp_path / "centre") as centre:
        assert start_with("north", "topics: [customers, alarms]") == (["north"], False)
        assert start_with("south", keys) == (["north"], True)
        assert start_with("south", "topics: [customers, alarms]") == (["south"], False)
        assert start_with("south", "topics: customers") == (["south"], False)


def test_health_fails_only_while_the_file_changes_what_a_mirror_cannot_change(tmp_path, node, file, capfd):
    def is_held_back_with(keys):
        restart(node, file, f"mirrors: {{up: {{to: '{target.bootstrap}', {keys}}}}}")
        return "Mirrors keep their old settings" in health(node, capfd)[1]

    with ThreadNode(tmp_path / "target") as target:
        assert not is_held_back_with("topics: customers, prefix: x.")
        assert is_held_back_with("topics: [customers, orders], prefix: y.")
        assert is_held_back_with("topics: [customers, orders], prefix: y.")
        assert not is_held_back_with("topics: [customers, orders], prefix: x.")

    assert node.services.metadata.image.mirrors["up"].settings["topics.include"] == "customers,orders"
