"""`millstream clients` with librdkafka and kafka-python."""

import json
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer
from kafka import KafkaConsumer, KafkaProducer
from support.processes.secure_broker import ALICE, SecureBroker
from support.processes.share_consumers import ShareConsumers, configure_group
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.tools.cli.app import run


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with SecureBroker(tmp_path_factory.mktemp("secure")) as running:
        running.plain = running.addresses["PLAINTEXT"]
        yield running


@pytest.fixture
def listed(broker, capsys):
    def call(*options):
        capsys.readouterr()
        assert run(["clients", "--json", *options, "-b", broker.plain]) == 0
        return json.loads(capsys.readouterr().out)

    return call


def test_producers_and_consumers_have_their_software_topics_and_groups(broker, listed, topic):
    producer = Producer({"bootstrap.servers": broker.plain, "client.id": "big"})
    producer.produce(topic, bytes(100_000))
    assert producer.flush(DEADLINE_S) == 0
    with closing(KafkaProducer(bootstrap_servers=broker.plain, client_id="small")) as small:
        small.send(topic, bytes(20_000)).get(DEADLINE_S)
    settings = {"bootstrap.servers": broker.plain, "group.id": "billing", "auto.offset.reset": "earliest"}
    with (
        closing(Consumer(settings | {"client.id": "c"})) as one,
        closing(
            KafkaConsumer(
                topic, bootstrap_servers=broker.plain, client_id="py", group_id="audit", auto_offset_reset="earliest"
            )
        ) as other,
    ):
        one.subscribe([topic])
        assert wait_until(lambda: one.poll(0.1)).error() is None
        wait_until(lambda: other.poll(100))
        rows = {row["client_id"]: row for row in listed("--topic", topic)}

    assert {key: (row["writes"], row["reads"], row["groups"], row["last_error"]) for key, row in rows.items()} == {
        "big": ([topic], [], [], None),
        "small": ([topic], [], [], None),
        "c": ([], [topic], ["billing"], None),
        "py": ([], [topic], ["audit"], None),
    }
    assert rows["big"]["software"].startswith("confluent-kafka-python ")
    assert rows["small"]["software"].startswith("kafka-python ")


def test_member_of_a_share_group_has_its_topic_and_group(broker, listed, topic):
    producer = Producer({"bootstrap.servers": broker.plain, "client.id": "jobs"})
    producer.produce(topic, b"job")
    assert producer.flush(DEADLINE_S) == 0
    configure_group(broker.plain, "workers", share_auto_offset_reset="earliest")
    with ShareConsumers(broker.plain, "workers", topic) as members:
        members.start("one")
        members.wait_for(1)

        assert [row["groups"] for row in listed("--topic", topic) if row["reads"]] == [["workers"]]


def test_failed_logins_and_handshakes_have_their_reasons_but_no_secrets(broker, listed):
    login = {"bootstrap.servers": broker.addresses["SASL_PLAINTEXT"], "security.protocol": "SASL_PLAINTEXT"}
    wrong = login | {"sasl.username": ALICE, "sasl.password": "hunter2"}
    cases = [
        (wrong | {"sasl.mechanism": "PLAIN"}, ALICE, "with PLAIN failed: the password is wrong"),
        (wrong | {"sasl.mechanism": "SCRAM-SHA-256"}, ALICE, "with SCRAM-SHA-256 failed: the password is wrong"),
        (wrong | {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "hunter2"}, None, "SCRAM-SHA-512 failed"),
        (login | {"security.protocol": "PLAINTEXT"}, None, "before login; set security.protocol"),
        ({"bootstrap.servers": broker.addresses["SSL"]}, None, "the client does not use TLS"),
        ({"bootstrap.servers": broker.addresses["SSL"], "security.protocol": "SSL"}, None, "TLS handshake failed"),
    ]
    for number, (settings, user, reason) in enumerate(cases):
        producer = Producer(settings | {"client.id": f"failing-{number}", "log_level": 0})
        producer.produce("any", b"")

        [row] = wait_until(lambda: [each for each in listed() if reason in (each["last_error"] or "")])  # noqa: B023
        assert (row["user"], row["host"]) == (user, "127.0.0.1")
        producer.purge()
        del producer
    assert "hunter2" not in json.dumps(listed())


def test_names_from_clients_stay_text(broker, capsys, topic):
    producer = Producer({"bootstrap.servers": broker.plain, "client.id": "\x1b[2J\n[bold]\u202e"})
    producer.produce(topic, b"")
    assert producer.flush(DEADLINE_S) == 0

    assert run(["clients", "--topic", topic, "-b", broker.plain]) == 0
    _, line = capsys.readouterr().out.splitlines()
    assert line.split()[:3] == ["ANONYMOUS", r"\x1b[2J\n[bold]\u202e", "127.0.0.1"]
