"""Each client of the table logs in with each password mechanism. toolchains/test_security.py has the other ones."""

from __future__ import annotations

from contextlib import closing

import pytest
from support.processes.confluent import create_topic, read_partition
from support.processes.secure_broker import ALICE, SCRAM, SecureBroker, password_for
from support.waiting import wait_until

from client_table.clients import CLIENTS
from client_table.process import ProgramProcess

pytestmark = pytest.mark.toolchain


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with SecureBroker(tmp_path_factory.mktemp("secure")) as broker:
        yield broker


@pytest.mark.parametrize("mechanism", ["PLAIN", *SCRAM])
@pytest.mark.parametrize("client", CLIENTS.values(), ids=CLIENTS)
def test_client_logs_in_and_produces(secure, client, mechanism, topic, tmp_path):
    create_topic(secure.addresses["PLAINTEXT"], topic)
    environment = {
        "BOOTSTRAP": secure.addresses["SASL_SSL" if client.has_tls else "SASL_PLAINTEXT"],
        "LOGIN_MECHANISM": mechanism,
        "LOGIN_USER": ALICE,
        "LOGIN_PASSWORD": password_for(mechanism),
        "LOGIN_CA": str(secure.authority),
    }

    with closing(ProgramProcess(client, tmp_path, environment)) as process:
        process.send("produce", "shop", topic, 0, "coffee")
        reports = wait_until(lambda: list(process.new_reports()), f"a report; the log is in {tmp_path}")

    assert reports == [("shop", "done", "")]
    assert {record.value() for record in read_partition(secure.addresses["PLAINTEXT"], topic)} == {b"coffee"}
