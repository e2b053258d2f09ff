"""A cluster as companies run it: separate controllers, mutual TLS, SCRAM, ACLs and quotas."""

from __future__ import annotations

import json
import signal
import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from support.faults.accounted_load import Account, ConfluentLoad, KafkaPythonLoad
from support.network.certificates import SERVER, Identity, write_key_store, write_trust_store
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import TIMEOUT_S
from support.processes.ports import free_ports
from support.waiting import wait_until

from millstream.broker.cluster import write_first_users
from millstream.broker.tools.cli.app import run
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.exhaustive

TOPIC, PARTITIONS = "orders", 3
SCRAM, PASSWORD = "SCRAM-SHA-512", "secret"
ROOT, NEXT_ROOT = Identity("root", is_authority=True), Identity("next root", is_authority=True)


def login(user):
    return f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{PASSWORD}";'


class Company(ExitStack):
    """Nodes know each other by certificates. Clients need a certificate and a password."""

    def __init__(self, directory, capfd, *, brokers=(1, 2, 3), controllers=(4, 5, 6), controller_auth="required"):
        super().__init__()
        self.directory, self.capfd, self.brokers = directory, capfd, brokers
        node_ids = [*brokers, *controllers]
        ports = iter(free_ports(len(node_ids) + len(brokers)))
        self.ports = {node_id: next(ports) for node_id in node_ids}
        self.bootstrap = ",".join(f"127.0.0.1:{self.ports[node_id]}" for node_id in brokers)
        self.client_keys = write_key_store(directory / "client.pem", Identity("client", ROOT))
        self.client_trust = write_trust_store(directory / "client-trust.pem", ROOT, NEXT_ROOT)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.load_cert_chain(self.client_keys)
        self.tls.load_verify_locations(self.client_trust)
        self.nodes = {}
        for node_id, port in self.ports.items():
            settings = {
                "node.id": str(node_id),
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{each}@127.0.0.1:{self.ports[each]}" for each in controllers),
                "listener.security.protocol.map": "CLIENTS:SASL_SSL,BROKERS:SSL,CONTROLLER:SSL",
                "ssl.keystore.location": write_key_store(self.keys(node_id), Identity("node", ROOT)),
                "ssl.truststore.location": write_trust_store(directory / "trust.pem", ROOT),
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:admin;User:CN=node" + ";User:ANONYMOUS" * (controller_auth == "none"),
            }
            if node_id in brokers:
                settings |= {
                    "process.roles": "broker",
                    "listeners": f"CLIENTS://127.0.0.1:{port},BROKERS://127.0.0.1:{next(ports)}",
                    "inter.broker.listener.name": "BROKERS",
                    "listener.name.brokers.ssl.client.auth": "required",
                    "listener.name.clients.ssl.client.auth": "required",
                    "sasl.enabled.mechanisms": SCRAM,
                    "offsets.topic.replication.factor": str(min(len(brokers), 2)),  # so that a broker can be drained
                }
            else:
                settings |= {
                    "process.roles": "controller",
                    "listeners": f"CONTROLLER://127.0.0.1:{port}",
                    "ssl.client.auth": controller_auth,
                }
            self.nodes[node_id] = node = BrokerProcess(directory / f"node-{node_id}", settings, port=port)
            if node_id in controllers:
                users = dict.fromkeys(["admin", "shop", "guest"], PASSWORD)
                write_first_users(OsFilesystem(), str(node.data_directory), users, [SCRAM])

    def start(self):
        for node in self.nodes.values():
            self.callback(node.kill)
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            list(pool.map(BrokerProcess.start, self.nodes.values()))
        self.admin = AdminClient(self.client("admin"))
        wait_until(lambda: len(self.admin.list_topics(timeout=TIMEOUT_S).brokers) == len(self.brokers), "all joined")

    def keys(self, node_id):
        return self.directory / f"node-{node_id}.pem"

    def client(self, user):
        return {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": self.client_trust,
            "ssl.certificate.location": self.client_keys,
            "ssl.key.location": self.client_keys,
            "sasl.mechanism": SCRAM,
            "sasl.username": user,
            "sasl.password": PASSWORD,
            "log_level": 0,
        }

    def options(self, user):
        path = self.directory / f"{user}.properties"
        if not path.exists():
            path.write_text(
                f"security.protocol=SASL_SSL\nsasl.mechanism={SCRAM}\nsasl.jaas.config={login(user)}\n"
                f"ssl.keystore.location={self.client_keys}\nssl.truststore.location={self.client_trust}\n"
            )
        return ["-b", self.bootstrap, "--command-config", str(path)]

    def command(self, line):
        assert run([*line.split(), *self.options("admin")]) == 0, line

    def health(self):
        self.capfd.readouterr()
        run(["cluster", "health", *self.options("admin")])
        return " ".join(self.capfd.readouterr().out.split())

    def wait_until_healthy(self):
        wait_until(lambda: "is healthy" in self.health(), "the cluster is healthy")

    def certificate_of(self, node_id):
        plain = socket.create_connection(("127.0.0.1", self.ports[node_id]), TIMEOUT_S)
        with self.tls.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
            return connection.getpeercert(binary_form=True)

    def set_key_store(self, node_id, own):
        path = write_key_store(self.directory / f"{own.certificate.serial_number}.pem", own)
        entry = ConfigEntry("ssl.keystore.location", path, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("broker", str(node_id), incremental_configs=[entry])
        self.admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_S)

    @contextmanager
    def bench(self, client):
        """`millstream bench` runs during the block, and must lose nothing."""
        self.command(f"topics create {client} --partitions {PARTITIONS} --replication-factor 2")
        line = f"-m millstream bench --json -t {client} --client {client} --acks all --idempotent"
        command = [sys.executable, *line.split(), "-c3", "-s100", "-w0s", "-d1h", "--rate-limit=6"]
        with subprocess.Popen([*command, *self.options("admin")], stdout=subprocess.PIPE, text=True) as bench:
            try:
                with closing(Consumer(self.client("admin") | {"group.id": "bench"})) as reader:
                    reader.assign([TopicPartition(client, 0, 0)])
                    wait_until(lambda: (record := reader.poll(0.1)) and not record.error(), "the benchmark writes")
                yield
                assert bench.poll() is None
                bench.send_signal(signal.SIGINT)
                output, _ = bench.communicate(timeout=2 * TIMEOUT_S)
            finally:
                bench.kill()
        assert bench.returncode == 128 + signal.SIGINT, output
        found = json.loads(output)["verification"]
        assert found["read_back"] == found["acknowledged"] > 0
        assert [found[each] for each in ("lost", "duplicated", "out_of_order", "corrupted")] == [0] * 4


class Shop:
    """Producers of two libraries that write all the time, and a consumer in a group."""

    def __init__(self, company):
        class Librdkafka(ConfluentLoad):
            settings = company.client("shop") | {"linger.ms": 500, "batch.num.messages": 100}

        class KafkaPython(KafkaPythonLoad):
            settings = {"security_protocol": "SASL_SSL", "ssl_context": company.tls, "linger_ms": 500} | {
                "sasl_mechanism": SCRAM,
                "sasl_plain_username": "shop",
                "sasl_plain_password": PASSWORD,
            }

        self.loads = [
            kind(company.bootstrap, Account(kind.__name__, idempotent=True), TOPIC, PARTITIONS, b"x", "all")
            for kind in (Librdkafka, KafkaPython)
        ]
        for load in self.loads:
            load.pace.hurry(0)
            load.start()
            company.callback(load.finish)
        settings = company.client("shop") | {"group.id": "shop", "auto.offset.reset": "earliest"}
        self.consumer = company.enter_context(closing(Consumer(settings)))
        self.consumer.subscribe([TOPIC])
        self.received = {}

    def require_progress(self):
        """Wait until the consumer has the next record of each producer and partition."""
        accounts = [load.account for load in self.loads]
        wanted = {f"{each.name}/{index}/{each.sent[index]}/x" for each in accounts for index in range(PARTITIONS)}
        self._receive(wanted)

    def require_every_record_once(self):
        for load in self.loads:
            load.finish()
        accounts = [load.account for load in self.loads]
        assert [each.failures for each in accounts] == [[], []]
        sent = [f"{each.name}/{index}/{number}/x" for each in accounts for index, number, _ in each.acknowledged]
        self._receive(set(sent))
        assert sorted(self.received.values()) == sorted(sent)

    def _receive(self, wanted):
        def has_all():
            for record in self.consumer.consume(1000, 0.1):
                if record.error() is None:
                    self.received[record.partition(), record.offset()] = record.value().decode()
            return wanted <= set(self.received.values())

        wait_until(has_all, "the consumer has the records")


def refuse_a_renewal(company):
    server_only = Identity("node", ROOT, uses=[SERVER])
    with pytest.raises(KafkaException, match="clientAuth"):
        company.set_key_store(1, server_only)
    former = {node_id: company.certificate_of(node_id) for node_id in (2, 4)}
    for node_id in former:
        write_key_store(company.keys(node_id), server_only)
    for node_id, certificate in former.items():
        wait_until(lambda n=node_id: f"Node {n} keeps its former certificates" in company.health(), "it is refused")
        assert company.certificate_of(node_id) == certificate


def renew_with_another_authority(company):
    renewed = Identity("node", NEXT_ROOT)
    write_trust_store(company.directory / "trust.pem", ROOT, NEXT_ROOT)
    company.set_key_store(1, renewed)
    for node_id in company.nodes.keys() - {1}:
        write_key_store(company.keys(node_id), renewed)
    for node_id in company.nodes:
        wait_until(lambda n=node_id: company.certificate_of(n) == renewed.der, f"node {node_id} has renewed")
    company.wait_until_healthy()
    return renewed


def require_acls_and_quotas(company):
    errors, pauses = [], []
    guest = Producer(company.client("guest"))
    guest.produce(TOPIC, b"x", on_delivery=lambda error, _: errors.append(error and error.code()))
    guest.flush(TIMEOUT_S)
    assert errors == [KafkaError.TOPIC_AUTHORIZATION_FAILED]
    greedy = Producer(company.client("shop") | {"throttle_cb": lambda event: pauses.append(event.throttle_time)})
    greedy.produce(TOPIC, bytes(900_000))
    wait_until(lambda: greedy.poll(0.1) and any(pauses), "the producer is throttled")


def test_clients_lose_nothing_in_a_renewal_a_drain_and_a_rolling_restart(tmp_path, capfd):
    with Company(tmp_path, capfd) as company:
        company.start()
        company.command(f"acls create --allow User:shop --producer --consumer --topic {TOPIC} --group shop")
        company.command("quotas set producer_byte_rate=70000 consumer_byte_rate=1000000 --user-defaults")
        company.command(f"topics create {TOPIC} --partitions {PARTITIONS} --replication-factor 2")
        shop = Shop(company)
        shop.require_progress()

        with company.bench("librdkafka"):
            refuse_a_renewal(company)
            renewed = renew_with_another_authority(company)
        shop.require_progress()

        with company.bench("raw"):
            company.command("partitions drain 3 --execute")
            for node in company.nodes.values():
                for load in shop.loads:
                    load.pace.hurry(50)
                assert node.stop() == 0
                shop.require_progress()
                node.start()
                company.wait_until_healthy()

        shop.require_every_record_once()
        require_acls_and_quotas(company)
        topics = company.admin.list_topics(timeout=TIMEOUT_S).topics.values()
        assert {node for topic in topics for each in topic.partitions.values() for node in each.replicas} == {1, 2}
        assert {company.certificate_of(node_id) for node_id in company.nodes} == {renewed.der}
        assert [node_id for node_id, node in company.nodes.items() if "Traceback" in node.log_text()] == []


@pytest.mark.parametrize("controller_auth", ["required", "none"])
def test_broker_needs_client_authentication_only_if_the_controller_asks_for_it(tmp_path, capfd, controller_auth):
    """The broker's own settings do not say whether it does."""
    with Company(tmp_path, capfd, brokers=[1], controllers=[2], controller_auth=controller_auth) as company:
        company.start()
        former, server_only = company.certificate_of(1), Identity("node", ROOT, uses=[SERVER])

        company.set_key_store(1, server_only)

        if controller_auth == "none":
            wait_until(lambda: company.certificate_of(1) == server_only.der, "the certificate is used")
        else:
            wait_until(lambda: "a connection to a controller fails" in company.health(), "the certificate is refused")
            company.nodes[1].restart()
            assert company.certificate_of(1) == former
