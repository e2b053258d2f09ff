"""Apache Kafka with the listeners, users and certificates of a `SecureBroker`, to compare what clients see."""

from __future__ import annotations

import subprocess
from pathlib import Path

from confluent_kafka.admin import AdminClient

from support.processes.ports import free_ports
from support.processes.secure_broker import ALICE, SCRAM, SCRAM_PASSWORD, SecureBroker
from support.toolchains.kafka_tools import JAVA_OPTIONS, kafka_libraries
from support.toolchains.kerberos import KerberosServer

CLUSTER_ID = "bWlsbHN0cmVhbS1wZWVyLQ"
OAUTH = "org.apache.kafka.common.security.oauthbearer"
START_TIMEOUT_S = 120
OWN_SETTINGS = """
process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
controller.quorum.voters=1@{controller}
log.dirs={data}
offsets.topic.num.partitions=3
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
ssl.keystore.type=PEM
ssl.truststore.type=PEM
"""
# By default, every start of Kafka clears 128 MiB for its cleaner. This is enough for 300,000 keys in each pass.
SMALL_CLEANER = "log.cleaner.dedupe.buffer.size=8388608\n"
OF_EACH_LISTENER = f"""
listener.name.NAME.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.NAME.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.NAME.oauthbearer.sasl.jaas.config={OAUTH}.OAuthBearerLoginModule required;
listener.name.NAME.oauthbearer.sasl.server.callback.handler.class={OAUTH}.OAuthBearerValidatorCallbackHandler
"""


def wait_until_kafka_listens(bootstrap: str) -> None:
    # By default, the pause between two attempts grows to 10 s.
    settings = {"log_level": 0, "bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 200}
    AdminClient(settings).list_topics(timeout=START_TIMEOUT_S)


class SecureKafka(SecureBroker):
    def __init__(self, directory: Path, kerberos: KerberosServer | None = None) -> None:
        super().__init__(directory, kerberos)
        controller = f"127.0.0.1:{free_ports(1)[0]}"
        self.settings["listeners"] += f",CONTROLLER://{controller}"
        self.settings["listener.security.protocol.map"] += ",CONTROLLER:PLAINTEXT"
        text = "".join(f"{key}={value}\n" for key, value in self.settings.items())
        text += OWN_SETTINGS.format(controller=controller, data=self.data_directory) + SMALL_CLEANER
        text += "".join(OF_EACH_LISTENER.replace("NAME", name) for name in ("sasl_plaintext", "sasl_ssl"))
        self._file = directory / "server.properties"
        # Java reads Latin-1, with escapes for everything else.
        self._file.write_bytes(text.encode("latin-1", "backslashreplace"))
        self._options = [
            f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.settings['sasl.oauthbearer.jwks.endpoint.url']}"
        ]
        if kerberos is not None:
            self._options += kerberos.java_options.split()

    def start(self) -> SecureKafka:
        users = [f"{mechanism}=[name={ALICE},password={SCRAM_PASSWORD}]" for mechanism in SCRAM]
        scram = [argument for user in users for argument in ("--add-scram", user)]
        arguments = ["format", "-t", CLUSTER_ID, "-c", str(self._file), *scram]
        subprocess.run(self._java("kafka.tools.StorageTool", *arguments), check=True, capture_output=True)
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                self._java("kafka.Kafka", str(self._file)), stdout=subprocess.PIPE, stderr=log, env=self.environment
            )
        wait_until_kafka_listens(self.addresses["PLAINTEXT"])
        return self

    def _java(self, main_class: str, *arguments: str) -> list[str]:
        return ["java", *JAVA_OPTIONS, *self._options, "-cp", f"{kafka_libraries()}/*", main_class, *arguments]
