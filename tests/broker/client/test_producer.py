from __future__ import annotations

import pytest

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import Producer
from millstream.broker.client.topics import delete_topic

pytestmark = pytest.mark.slow


@pytest.mark.exhaustive
def test_topic_that_is_deleted_meanwhile_is_not_created_again(broker):
    client = Client(Bootstrap(parse_addresses(broker.bootstrap), timeout_s=30))
    producer = Producer(client, "deleted-meanwhile")
    producer.add(None, b"one", [])
    producer.flush()
    delete_topic(client, "deleted-meanwhile")

    producer.add(None, b"two", [])
    with pytest.raises(ClientError, match="topic deleted-meanwhile does not exist"):
        producer.flush()

    assert "deleted-meanwhile" not in [topic.name for topic in client.topics(None)]
    client.close()
