"""When the console is off, and that nobody pays for it before the first visit."""

from __future__ import annotations

import subprocess
import sys

import pytest

from millstream.broker.config import ConfigError, load_config
from millstream.broker.extensions.admin.console_access import why_no_console

AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"


def why_not(*settings: str) -> str:
    return why_no_console(load_config(config_file=None, environ={}, settings=list(settings)))


def test_console_is_on_for_this_machine_and_for_others_only_if_allowed() -> None:
    assert why_not() == ""
    assert why_not("admin.host=localhost") == ""
    assert "admin.console.remote.enable" in why_not("admin.host=0.0.0.0")
    assert why_not("admin.host=0.0.0.0", "admin.console.remote.enable=true") == ""


@pytest.mark.parametrize(
    "settings",
    [[AUTHORIZER], ["listeners=SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms=SCRAM-SHA-256"]],
)
def test_passwords_never_cross_the_network_in_plain_text(settings: list[str]) -> None:
    assert why_not(*settings) == ""
    remote = [*settings, "admin.host=0.0.0.0", "admin.console.remote.enable=true"]
    assert "admin.ssl.enable" in why_not(*remote)


def test_tls_of_the_admin_port_needs_the_certificate_of_a_listener() -> None:
    with pytest.raises(ConfigError, match="needs a listener with TLS"):
        why_not("admin.ssl.enable=true")


@pytest.mark.exhaustive
@pytest.mark.slow
def test_console_is_not_imported_before_the_first_visit() -> None:
    code = (
        "import sys, millstream.broker.extensions.admin.admin_port\n"
        "print([name for name in sys.modules if name.startswith('millstream.broker.extensions.console.')])"
    )
    outcome = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert outcome.stdout == "[]\n"
