"""Avro's own JSON, compared with the JsonDecoder and JsonEncoder of Apache Avro for Java."""

import json
from io import BytesIO
from pathlib import Path
from random import Random

import pytest
from fastavro import schemaless_writer
from support.codecs import kafka_java
from support.schemas.avro_json import REFUSED, STORED, codec, record
from support.schemas.random_values import RandomAvro
from support.toolchains.installs import need, skipping_what_fails

pytestmark = pytest.mark.toolchain

AVRO = ("avro-1.12.2", [("org.apache.avro", "avro", "1.12.2")], "avro-1.12.2.jar")
ORACLE = Path(__file__).parents[1] / "support" / "schemas" / "AvroJsonOracle.java"
RANDOM_VALUES = 500


def answers_of_java(questions):
    """For each schema and JSON text: Java's bytes and JSON, or None if it refuses the text."""
    need("java", "mvn")
    with skipping_what_fails("Avro's jars"):
        kafka_java.jars(AVRO)
    lines = "".join(f"{json.dumps(schema)}\n{text}\n" for schema, text in questions)
    answers = kafka_java.run(AVRO, ORACLE, lines, len(questions))
    return [None if each == "REFUSED" else list(map(bytes.fromhex, each.split(" "))) for each in answers]


def test_tables_of_the_logical_types_are_right_for_java():
    rows = [*STORED, *[(schema, value, None) for schema, value in REFUSED]]

    answers = answers_of_java([(record(n=schema), json.dumps({"n": value})) for schema, value, _ in rows])

    for (schema, value, data), answer in zip(rows, answers, strict=True):
        expected = None if data is None else [data, {"n": value}]
        assert (answer and [answer[0], json.loads(answer[1])]) == expected, schema


def test_java_reads_what_is_printed_and_what_java_prints_is_stored_as_its_bytes():
    random, printed = Random(1), []
    for _ in range(RANDOM_VALUES):
        avro, data = RandomAvro(random), BytesIO()
        schemaless_writer(data, avro.schema, avro.value(avro.schema))
        printed.append((avro.schema, codec(avro.schema)[1].read(data.getvalue()).text))

    for (schema, text), (data, java_text) in zip(printed, answers_of_java(printed), strict=True):
        encoder, decoder = codec(schema)
        assert json.loads(decoder.read(data).text) == json.loads(text), schema
        assert encoder.encode_text(java_text.decode()).data == data, schema
