"""Error responses that are derived from requests."""

from __future__ import annotations

from typing import Any

import pytest

from millstream.broker.extensions.faults.refusals import refusal
from millstream.broker.handlers import APIS
from millstream.broker.network import Api
from millstream.protocol import ErrorCode, decode, encode
from millstream.protocol.fields import ArrayOf, Fixed, StructOf, Text
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

VERSIONS = [(api, version) for api in APIS.values() for version in range(api.min_version, api.max_version + 1)]


def sample(kind: type[Any]) -> Any:
    """A message with one element in each list."""
    message = kind()
    for field in kind.__schema__.fields:
        setattr(message, field.name, sample_value(field.wire, getattr(message, field.name)))
    return message


def sample_value(wire: object, default: object) -> object:
    match wire:
        case ArrayOf(item):
            return [sample_value(item, None)]
        case StructOf(schema):
            return sample(schema.cls)
        case Text():
            return "x"
        case Fixed():
            return 1 if default is None else default
    return default


@pytest.mark.exhaustive
@pytest.mark.parametrize(("api", "version"), VERSIONS, ids=lambda value: getattr(value, "key", value))
def test_refusal_of_every_api_reports_the_error(api: Api, version: int) -> None:
    response = refusal(api, sample(api.request), ErrorCode.NOT_CONTROLLER, version)

    sent: Any = decode(api.response, version, encode(response, version))
    assert f"error_code={ErrorCode.NOT_CONTROLLER.value}" in repr(sent), sent


def test_refusal_names_the_partitions_that_were_asked_for() -> None:
    partitions = [PartitionProduceData(index=number) for number in (0, 2)]
    produce = ProduceRequest(topic_data=[TopicProduceData(name="orders", partition_data=partitions)])
    [topic] = refusal(APIS[0], produce, ErrorCode.NOT_LEADER_OR_FOLLOWER, 8).responses
    assert topic.name == "orders"
    assert [(each.index, each.error_code) for each in topic.partition_responses] == [(0, 6), (2, 6)]

    fetch = FetchRequest(topics=[FetchTopic(topic="orders", partitions=[FetchPartition(partition=3)])])
    response = refusal(APIS[1], fetch, ErrorCode.NOT_LEADER_OR_FOLLOWER, 11)
    [data] = response.responses[0].partitions
    assert (response.error_code, data.partition_index, data.error_code, data.records) == (0, 3, 6, b"")
