"""The rows of the table: the clients, and how to install and start their programs."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass

from support.processes.legacy_client import legacy_directory
from support.toolchains.clients import go_program, node, rskafka
from support.toolchains.installs import SOURCES, debian_files, need, run, skipping_what_fails
from support.toolchains.kafka_tools import java_command

KINDS = ("producer", "consumer", "rack-consumer", "share-worker")
WITHOUT_RACKS = ("producer", "consumer")
PYTHON_PROGRAM = str(SOURCES / "python" / "plain.py")
DEBIAN_PYTHON = "/usr/bin/python3"
JAVA_2_8 = (
    "kafka-clients-2.8.2",
    [("org.apache.kafka", "kafka-clients", "2.8.2"), ("org.slf4j", "slf4j-simple", "1.7.36")],
    "slf4j-simple-1.7.36.jar",
)


@dataclass(frozen=True)
class Client:
    """`command` installs the client if necessary. It skips the test if that is not possible."""

    name: str
    command: Callable[[], list[str]]
    default_acks: str = "all"
    kinds: tuple[str, ...] = (*WITHOUT_RACKS, "rack-consumer")
    starts: tuple[str, ...] = ("early", "late")
    has_groups: bool = True
    has_tls: bool = True


def _python(kind: str) -> list[str]:
    return [sys.executable, PYTHON_PROGRAM, kind]


def _legacy_kafka_python() -> list[str]:
    return ["env", f"PYTHONPATH={legacy_directory()}", *_python("LegacyKafkaPython")]


def _debian_librdkafka() -> list[str]:
    need(DEBIAN_PYTHON)
    return [
        *_debian_environment(DEBIAN_PYTHON, "-c", "import confluent_kafka"),
        DEBIAN_PYTHON,
        PYTHON_PROGRAM,
        "Confluent",
    ]


def _debian_environment(*trial: str) -> list[str]:
    """The start of a command that uses Debian's clients. The command `trial` fails if they lack a library."""
    usr = debian_files("librdkafka", "librdkafka1", "python3-confluent-kafka", "kcat", "libyajl2", "libsasl2-2") / "usr"
    environment = [
        "env",
        f"PATH={usr / 'bin'}:{os.environ['PATH']}",
        f"PYTHONPATH={usr / 'lib/python3/dist-packages'}",
        f"LD_LIBRARY_PATH={':'.join(map(str, usr.glob('lib/*-linux-*')))}",
    ]
    with skipping_what_fails(f"Debian's librdkafka for {trial[0]}"):
        run(*environment, *trial, directory=usr)
    return environment


CLIENTS = {
    client.name: client
    for client in (
        Client("confluent-kafka", lambda: _python("Confluent"), kinds=KINDS),
        Client("kafka-python", lambda: _python("KafkaPython")),
        Client("aiokafka", lambda: _python("Aiokafka"), default_acks="1"),
        Client("kafka-python-2.0", _legacy_kafka_python, default_acks="1", kinds=WITHOUT_RACKS),
        Client("debian-librdkafka", _debian_librdkafka),
        Client("kcat", lambda: [*_debian_environment("kcat", "-V"), *_python("Kcat")]),
        Client("java", lambda: java_command("Plain"), kinds=KINDS),
        Client("java-2.8", lambda: java_command("Plain", JAVA_2_8), default_acks="1"),
        Client("franz-go", lambda: [*go_program("plain_go"), "franz-go"], kinds=KINDS),
        Client("sarama", lambda: [*go_program("plain_go"), "sarama"], default_acks="1"),
        Client("kafkajs", lambda: [*node("plain.js"), "kafkajs"]),
        Client("platformatic", lambda: [*node("plain.js"), "platformatic"], default_acks="1"),
        Client("rskafka", lambda: rskafka("plain"), kinds=WITHOUT_RACKS, has_groups=False, has_tls=False),
    )
}
