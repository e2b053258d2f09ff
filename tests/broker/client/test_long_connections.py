"""A producer with acks=0 loses no records when its login expires, or its connection has ended."""

from __future__ import annotations

import pytest
from support.processes.broker_process import BrokerProcess
from support.waiting import wait_until

from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.tools.cli.options import connected

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

LIFETIME_S = 2
MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SETTINGS = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": f'{MODULE} username="app" password="secret" user_app="secret";',
    "connections.max.reauth.ms": str(LIFETIME_S * 1000),
}
LOGIN = ["security.protocol=sasl_plaintext", "sasl.mechanisms=PLAIN", "sasl.username=app", "sasl.password=secret"]


def test_records_arrive_after_the_login_has_expired_and_after_a_restart(tmp_path):
    def write():
        producer.add(None, b"tea", [])
        producer.flush()
        assert producer.confirm()

    with BrokerProcess(tmp_path, SETTINGS) as broker, connected(broker.bootstrap, 60, kcat_settings=LOGIN) as client:
        producer = Producer(client, "lines", acks=0, partition=0)
        write()
        expiry_s = monotonic_s() + LIFETIME_S
        wait_until(lambda: monotonic_s() > expiry_s, "the login has expired")
        write()
        broker.stop()
        broker.start()
        write()

        wait_until(lambda: end_offsets(client, [("lines", 0)]) == {("lines", 0): 3}, "all records have arrived")
