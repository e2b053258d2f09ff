"""Files and command lines that a release accepted keep their results. They are in released_inputs.yaml."""

import json
from pathlib import Path

import pytest
import yaml
from support.processes.broker_process import BrokerProcess

from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.setup import topics_from_variable
from millstream.broker.tools.cli.app import run

CORPUS = yaml.load(Path(__file__).with_name("released_inputs.yaml").read_text(), yaml.BaseLoader)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    with BrokerProcess(tmp_path_factory.mktemp("secured"), settings) as running:
        yield running


@pytest.fixture
def command(secured, capfd, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def call(line):
        code = run([*line.split(), "-b", secured.bootstrap])
        output = capfd.readouterr()
        assert code == 0, output.err
        return output

    return call


def check_warning(entry, messages):
    assert entry["warning"] in messages if "warning" in entry else "Warning" not in messages


@pytest.mark.slow
@pytest.mark.parametrize("name", CORPUS["records"])
def test_file_gives_the_same_records(command, name):
    entry = CORPUS["records"][name]
    Path(entry["file"]).write_bytes(entry["text"].encode())
    Path("s.yaml").write_text(json.dumps({"topics": {name: {"records": entry["file"]}}}))

    messages = command("apply s.yaml").err + command(f"produce {name} --file {entry['file']}").err

    assert command(f"consume {name}").out.split("\n")[:-1] == entry["values"] * 2
    check_warning(entry, messages)


@pytest.mark.slow
def test_blank_lines_are_records_when_the_file_is_meant_as_written(command):
    Path("r.txt").write_text("{}\n\n{}\n\n")
    Path("s.yaml").write_text("topics: {blanks: {records: !as-written r.txt}}")

    messages = command("apply s.yaml").err + command("produce blanks --file r.txt --as-written").err

    assert command("consume blanks").out == "{}\n\n" * 4
    assert "Warning" not in messages


@pytest.mark.slow
@pytest.mark.parametrize("name", CORPUS["commands"])
def test_command_has_the_same_effect(command, name):
    entry = CORPUS["commands"][name]
    Path("s.yaml").write_text(entry.get("setup", ""))

    messages = command(entry.get("run", "apply s.yaml")).err

    shown = command(f"{entry['then']} --json").out
    assert [text for text in entry["shows"] if text not in shown] == []
    check_warning(entry, messages)


@pytest.mark.parametrize("name", CORPUS["settings"])
def test_settings_are_accepted_with_a_warning(name):
    settings = dict(line.split("=", 1) for line in CORPUS["settings"][name]["lines"])

    assert next(iter(settings)) in "".join(BrokerConfig.from_properties(settings).warnings)


@pytest.mark.parametrize("name", CORPUS["topic_lists"])
def test_variable_names_the_same_topics(name):
    entry = CORPUS["topic_lists"][name]

    assert list(topics_from_variable(entry["text"]).topics) == entry["topics"]
