"""Which subscriptions match a client."""

from millstream.broker.config.client_metrics import match_patterns
from millstream.broker.extensions.telemetry.subscriptions import Subscription, wanted_of
from millstream.broker.network.request import Session


def test_client_is_left_out_when_a_pattern_takes_too_long(caplog):
    subscriptions = [Subscription("slow", ("org.",), 1000, match_patterns("client_id=(a|aa)+"))]

    def metrics(client_id):
        return wanted_of(subscriptions, bytes(16), Session("PLAINTEXT", "127.0.0.1", client_id)).metrics

    assert [metrics("a" * 80 + "!"), metrics("a" * 80)] == [(), ("org.",)]
    assert "subscription slow leaves out a client" in caplog.text
