"""Where commands take kcat's options, they mean the same. The expected records are those of kcat 1.7.1."""

from __future__ import annotations

import json
import ssl
from contextlib import closing

import pytest
from support.record_lines import InputRecord, line_parser

from millstream.broker.record_files.lines import InvalidLine
from millstream.broker.security.client_config import with_librdkafka_settings
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.other_tools.kcat_options import spelled_out
from millstream.broker.tools.cli.output import warn
from millstream.broker.tools.testing import ClusterClient

KCAT_LINE = (
    b'{"topic":"t","partition":2,"offset":3,"tstype":"create","ts":1700000000000,"broker":1,'
    b'"headers":["a","b","n",null,"a",""],"key":"\xff","payload":"\xfe\\u0001"}'
)


def parser(**options):
    return line_parser("value", warn=warn, like_kcat=True, escape=None, **options)


@pytest.mark.parametrize(
    ("options", "line", "record"),
    [
        ({"key_separator": r"\t"}, b"a\tb\\tc", InputRecord(b"a", b"b\\tc")),
        ({"key_separator": r"\x01"}, b"a\x01b", InputRecord(b"a", b"b")),
        ({"key_separator": r"\\"}, rb"a\\b", InputRecord(b"a", b"b")),
        ({"key_separator": ":"}, b"b", InputRecord(None, b"b")),
        ({"key_separator": ":", "key": "k"}, b"b", InputRecord(b"k", b"b")),
        ({"key_separator": ":", "tombstones": True}, b":b", InputRecord(None, b"b")),
        ({}, b"", None),
    ],
)
def test_line_becomes_the_record_that_kcat_writes(options, line, record):
    assert parser(**options)(line) == record


def test_json_line_of_kcat_keeps_all_bytes():
    parse = line_parser("json", warn=pytest.fail)
    headers = [("a", b"b"), ("n", None), ("a", b"")]
    assert parse(KCAT_LINE) == InputRecord(b"\xff", b"\xfe\x01", headers, 2, 1_700_000_000_000)


@pytest.mark.parametrize(
    ("kind", "line", "reason"),
    [
        ("json", b'{"sensor": "t1", "value": "21.5", "unit": "C"}', '"sensor", "unit"'),
        ("json", b'{"topic": "t", "offset": 1, "value": "a", "value_schema": 1}', "written as plain text"),
        ("json", KCAT_LINE[:-1] + b',"note":1}', '"note"'),
        ("value", KCAT_LINE, "The format json keeps its key"),
        ("value", b'"partition","offset","time","key","value","headers"', "download JSON lines"),
    ],
)
def test_line_that_would_lose_something_is_refused_unless_it_is_meant(kind, line, reason):
    with pytest.raises(InvalidLine, match=f"{reason}.*--as-written"):
        line_parser(kind)(line)

    assert line_parser(kind, escape=None)(line)


def test_line_that_only_resembles_an_export_is_a_value():
    line = b'{"topic": "t", "partition": 0, "offset": 1, "lag": 7}'

    assert line_parser("value")(line) == InputRecord(None, line)


@pytest.mark.slow
def test_file_is_one_record(broker, topic, tmp_path):
    content = b"\xff\xfea\r\n\nb\n"
    (tmp_path / "file").write_bytes(content)
    (tmp_path / "kcat.conf").write_text(f"bootstrap.servers={broker.bootstrap}\nsecurity.protocol=plaintext\n")

    assert run(["-P", "-F", f"{tmp_path}/kcat.conf", "-t", topic, "-H", "n", f"{tmp_path}/file"]) == 0

    with closing(ClusterClient(broker.bootstrap)) as client:
        assert [(each.value, each.headers) for each in client.records(topic)] == [(content, [("n", None)])]


@pytest.mark.slow
def test_end_time_inside_a_batch_leaves_the_rest_to_the_group(broker, topic, tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", broker.bootstrap)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    lines = [json.dumps({"key": "k", "value": str(n), "timestamp": 1_700_000_000_000 + n}) + "\n" for n in range(3)]
    (tmp_path / "lines").write_text("".join(lines))
    assert run(["topics", "create", topic, "--config", "retention.ms=-1"]) == 0
    assert run(["produce", topic, "--format", "json", "--file", f"{tmp_path}/lines"]) == 0

    def printed(*arguments):
        capfd.readouterr()
        assert run(arguments) == 0
        return capfd.readouterr().out

    assert printed("-Ct", topic, "-K", r"\t", "-o", "s@1700000000001", "-o", "e@1700000000002") == "k\t1\n"
    assert printed("-G", topic, topic, "-o", "e@1700000000002") == "0\n1\n"
    assert printed("-G", topic, topic, "-e") == "2\n"


def test_file_of_settings_has_no_escapes(tmp_path):
    (tmp_path / "kcat.conf").write_text("# login\r\nsasl.password=a\\tb=\\\r\n")

    assert spelled_out(["-L", "-F", f"{tmp_path}/kcat.conf"]) == ["-L", "-X", "sasl.password=a\\tb=\\"]


@pytest.mark.slow
def test_file_of_an_application_serves_both_modes_and_its_group_is_left_alone(broker, topic, tmp_path, capfd):
    settings = f"bootstrap.servers={broker.bootstrap}\ngroup.id={topic}\nauto.offset.reset=latest\nacks=all\n"
    (tmp_path / "kcat.conf").write_text(settings)
    (tmp_path / "lines").write_text('{\n "a":\n1}\n')
    options = ["-F", f"{tmp_path}/kcat.conf", "-t", topic, "-e", "-Z", "-K:"]
    assert run(["-P", *options, "-l", f"{tmp_path}/lines"]) == 0
    capfd.readouterr()

    assert run(["-C", *options]) == run(["-C", *options]) == 0

    assert capfd.readouterr().out == 'NULL:{\n "a":NULL\nNULL:1}\n' * 2


@pytest.mark.parametrize(("value", "mode"), [("false", ssl.CERT_NONE), ("true", ssl.CERT_REQUIRED)])
def test_certificates_are_verified_unless_that_is_turned_off(value, mode):
    given = {"security.protocol": "ssl", "enable.ssl.certificate.verification": value}

    assert with_librdkafka_settings(None, given).context.verify_mode == mode
