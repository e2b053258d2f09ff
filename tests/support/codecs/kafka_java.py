"""Kafka's own generated code, called in a Java process. One process answers all questions.

The jars are downloaded from Maven Central once and stay in ~/.cache/millstream-peers. Kafka 3.9 has the old versions
that 4.x removed. Kafka 4.3 has the new ones and, in the server's jars, the records of internal topics.
"""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from millstream.protocol import encode
from millstream.protocol.fields import ArrayOf, Blob, Fixed, StructOf, Wire
from millstream.protocol.schema import Message, Struct
from support.codecs.generated import fields_sent
from support.toolchains.installs import CACHE, QUICK_JAVA, maven, only_one

SOURCE = Path(__file__).with_name("KafkaOracle.java")
CODEC_SOURCE = Path(__file__).with_name("CodecOracle.java")
POM = """<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>millstream</groupId><artifactId>peer</artifactId><version>1</version><packaging>pom</packaging>
<dependencies>{dependencies}</dependencies></project>
"""
DEPENDENCY = (
    "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version></dependency>"
)
# A release: its directory in the cache, the Maven dependencies, and a jar that shows whether they are downloaded.
KAFKA_3_9 = (
    "kafka-clients-3.9.1",
    [
        ("org.apache.kafka", "kafka-clients", "3.9.1"),
        ("com.fasterxml.jackson.datatype", "jackson-datatype-jdk8", "2.16.2"),
    ],
    "kafka-clients-3.9.1.jar",
)
KAFKA_4_3 = (
    "kafka-4.3.1",
    [
        ("org.apache.kafka", "kafka_2.13", "4.3.1"),
        ("org.apache.kafka", "kafka-tools", "4.3.1"),
        ("org.apache.logging.log4j", "log4j-slf4j-impl", "2.24.3"),
    ],
    "kafka-group-coordinator-4.3.1.jar",
)
KAFKA_4_4 = (
    "kafka-4.4.0",
    [
        ("org.apache.kafka", "kafka_2.13", "4.4.0"),
        ("org.apache.kafka", "kafka-tools", "4.4.0"),
        ("org.apache.logging.log4j", "log4j-slf4j-impl", "2.24.3"),
    ],
    "kafka-clients-4.4.0.jar",
)
# Fields that trunk renamed after 4.3. Names are not sent.
RENAMED_SINCE = {
    "TxnOffsetCommitRequest": {"generation_id_or_member_epoch": "generationId"},
    "StreamsGroupHeartbeatResponse": {"acceptable_recovery_lag_legacy": "acceptableRecoveryLag"},
}
Release = tuple[str, list[tuple[str, str, str]], str]


def missing_tool() -> str | None:
    """The first program that is needed and not installed."""
    return next((name for name in ("java", "mvn") if shutil.which(name) is None), None)


def jars(release: Release) -> Path:
    directory, dependencies, wanted = release
    libraries = CACHE / directory / "libs"
    with only_one("maven"):
        if (libraries / wanted).exists():
            return libraries
        libraries.mkdir(parents=True, exist_ok=True)
        pom = CACHE / directory / "pom.xml"
        listed = "".join(DEPENDENCY.format(group=g, artifact=a, version=v) for g, a, v in dependencies)
        pom.write_text(POM.format(dependencies=listed))
        maven("-f", str(pom), "dependency:copy-dependencies", f"-DoutputDirectory={libraries}", directory=pom.parent)
    return libraries


def ask(release: Release, messages: list[tuple[Message, int]]) -> list[str]:
    """Kafka's answer for each (message, version). KafkaOracle.java describes the format."""
    questions = "".join(
        f"{type(message).__name__} {version} {encode(message, version).hex()} {json.dumps(as_json(message, version))}\n"
        for message, version in messages
    )
    return run(release, SOURCE, questions, len(messages))


def unpack(packed: list[tuple[int, int, str]]) -> list[str]:
    """What Kafka's decompressors return for each (codec, magic, base64). CodecOracle.java describes the format."""
    questions = "".join(f"{int(codec)} {magic} {data}\n" for codec, magic, data in packed)
    return run(KAFKA_4_4, CODEC_SOURCE, questions, len(packed))


def run(release: Release, source: Path, questions: str, answer_count: int) -> list[str]:
    """Run a Java program with `questions` as its input. Returns the lines that it prints."""
    command = ["java", "-Xmx256m", *QUICK_JAVA]
    finished = subprocess.run(
        [*command, "-cp", f"{jars(release)}/*", str(source)],
        input=questions,
        capture_output=True,
        text=True,
        encoding="utf-8",
        check=False,
    )
    assert finished.returncode == 0, finished.stderr
    answers = finished.stdout.splitlines()
    assert len(answers) == answer_count, finished.stderr
    return answers


def as_json(struct: Struct, version: int) -> dict[str, Any]:
    """The message in the JSON format of Kafka's converters."""
    renamed = RENAMED_SINCE.get(type(struct).__name__, {})
    tree = {}
    for field, value in fields_sent(struct, version):
        name = renamed.get(field.name, _camel_case(field.name))
        tree[name] = None if value is None else _value_as_json(field.wire, value, version)
    return tree


def _value_as_json(wire: Wire, value: Any, version: int) -> Any:
    if isinstance(wire, Fixed) and wire.format == "16s":
        return base64.urlsafe_b64encode(value).decode().rstrip("=")
    if isinstance(wire, Blob):
        return base64.b64encode(value).decode()
    if isinstance(wire, ArrayOf):
        return [_value_as_json(wire.item, item, version) for item in value]
    if isinstance(wire, StructOf):
        return as_json(value, version)
    return value


def without_records(tree: Any) -> Any:
    """Remove records from the JSON. Kafka's converters read them but write them empty, so only their bytes are
    compared.
    """
    if isinstance(tree, list):
        return [without_records(item) for item in tree]
    if not isinstance(tree, dict):
        return tree
    emptied = {name: "" for name in ("records", "unalignedRecords") if tree.get(name)}
    return {name: without_records(value) for name, value in tree.items()} | emptied


def _camel_case(name: str) -> str:
    first, *rest = name.split("_")
    return first + "".join(word.capitalize() for word in rest)
