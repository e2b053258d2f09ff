"""Canonical texts and compatibility of random Avro schemas, compared with Apache Avro for Java."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random

import pytest
from support.codecs import kafka_java
from support.schemas.random_avro import changed, random_schema
from support.toolchains.installs import need, skipping_what_fails

from millstream.broker.schemas.avro.compatibility import avro_problems
from millstream.broker.schemas.avro.schema import parse_avro

pytestmark = pytest.mark.toolchain

AVRO = ("avro-1.12.2", [("org.apache.avro", "avro", "1.12.2")], "avro-1.12.2.jar")
ORACLE = Path(__file__).parents[1] / "support" / "schemas" / "AvroOracle.java"
PAIRS = 2000


def own_answer(reader_text: str, writer_text: str) -> str:
    """In the format of AvroOracle.java."""
    try:
        reader, writer = (parse_avro(text, [], is_new=True, normalize=False) for text in (reader_text, writer_text))
    except ValueError:
        return "INVALID"
    found = avro_problems(reader.root, writer.root)
    if any(each.kind == "AMBIGUOUS_FIELD" for each in found):
        return f"{reader.text}\tAMBIGUOUS"
    return "\t".join([reader.text, *[f"{each.kind} {each.location}" for each in found]])


def test_schemas_are_read_and_compared_as_in_java() -> None:
    need("java", "mvn")
    random = Random(1)
    pairs = []
    for _ in range(PAIRS):
        schema = random_schema(random)
        pair = [schema, changed(random, schema) if random.random() < 0.8 else random_schema(random)]
        random.shuffle(pair)
        pairs.append([json.dumps(each) for each in pair])
    questions = "".join(f"{reader}\n{writer}\n" for reader, writer in pairs)
    with skipping_what_fails("Avro's jars"):
        kafka_java.jars(AVRO)
    answers = kafka_java.run(AVRO, ORACLE, questions, PAIRS)

    different = [
        (pair, answer, own)
        for pair, answer in zip(pairs, answers, strict=True)
        # Within a union, Java's exception hides that the rest fits or not.
        if (own := own_answer(*pair)) != answer and not answer.endswith("AMBIGUOUS")
    ]
    assert different == []
    assert sum("\t" in answer for answer in answers) > PAIRS // 20
    assert sum("\t" not in answer and answer != "INVALID" for answer in answers) > PAIRS // 20
