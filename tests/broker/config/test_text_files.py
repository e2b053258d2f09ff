"""Files in the encodings in which people and programs save them."""

from __future__ import annotations

import codecs

import pytest

from millstream.broker.config import load_config
from millstream.broker.text.exact_json import parse_json
from millstream.broker.text.files import TextFileError, decode_text

SETTINGS = "broker.rack=Zürich\r\nnum.partitions=3\r\n"


@pytest.mark.parametrize(
    "data",
    [
        SETTINGS.encode(),
        SETTINGS.encode("latin-1"),
        codecs.BOM_UTF8 + SETTINGS.encode(),
        codecs.BOM_UTF8 + b"# our broker\r\n" + SETTINGS.encode(),
        codecs.BOM_UTF16_LE + SETTINGS.encode("utf-16-le"),
        codecs.BOM_UTF16_BE + SETTINGS.encode("utf-16-be"),
        "# настройки\n".encode("cp1251") + SETTINGS.encode(),
        "# für uns\n".encode("latin-1") + SETTINGS.encode(),
    ],
    ids=["utf-8", "latin-1", "mark", "mark-comment", "utf-16", "utf-16-be", "cyrillic-comment", "mixed"],
)
def test_configuration_is_the_same_in_every_encoding(tmp_path, data):
    path = tmp_path / "server.properties"
    path.write_bytes(data)

    config = load_config(config_file=str(path))

    assert (config.broker_rack, config.num_partitions) == ("Zürich", 3)


def test_text_in_another_encoding_is_refused_with_its_line():
    with pytest.raises(TextFileError, match="line 2"):
        decode_text("{\n  'ü'\n}".encode("latin-1"))


def test_json_object_with_two_values_for_one_key_is_refused():
    assert parse_json('[{"a": 1}, {"a": 2}]') == [{"a": 1}, {"a": 2}]
    with pytest.raises(ValueError, match='"a" twice'):
        parse_json('{"a": 1, "b": {"a": 1, "a": 2}}')
