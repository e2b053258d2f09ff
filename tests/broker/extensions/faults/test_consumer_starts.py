"""When a test's node notes that a member has got its partitions."""

from dataclasses import replace

import pytest

from millstream.broker.extensions.faults.consumer_starts import ConsumerStarts
from millstream.broker.handlers import APIS
from millstream.broker.network.client_quirks import ClientSoftware
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import ApiKey
from millstream.protocol.messages import REQUESTS


@pytest.mark.parametrize(("software", "is_later"), [(ClientSoftware(), True), (ClientSoftware("librdkafka"), False)])
def test_member_that_may_be_aiokafka_gets_its_partitions_at_its_offset_fetch(software, is_later):
    starts, session = ConsumerStarts(), Session("PLAINTEXT", "127.0.0.1", software=software)
    apis = starts.apis({key: replace(api, handle=lambda *arguments: None) for key, api in APIS.items()})

    for key in (ApiKey.JOIN_GROUP, ApiKey.OFFSET_FETCH):
        sent_s = monotonic_s()
        apis[key].handle(None, RequestContext(key, 3, 1, session), REQUESTS[key]())

    [(_, _, _, joined_s, _)] = starts.as_json()["members"]
    assert joined_s <= monotonic_s() and (joined_s > sent_s) is is_later
