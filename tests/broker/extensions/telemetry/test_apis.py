"""The name of the client is added to its metrics."""

from __future__ import annotations

import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from millstream.broker.extensions.telemetry.otlp import with_attributes


def test_attributes_are_added_to_each_resource() -> None:
    metrics = MetricsData()
    for name in ("first", "second"):
        found = metrics.resource_metrics.add()
        found.resource.attributes.add(key="own").value.string_value = name
        found.scope_metrics.add().metrics.add(name="x" * 200)
    metrics.resource_metrics.add()

    changed = MetricsData.FromString(with_attributes(metrics.SerializeToString(), [("client_id", "é" * 100)]))

    added = [
        {each.key: each.value.string_value for each in one.resource.attributes} for one in changed.resource_metrics
    ]
    assert added == [
        {"own": "first", "client_id": "é" * 100},
        {"own": "second", "client_id": "é" * 100},
        {"client_id": "é" * 100},
    ]
    assert changed.resource_metrics[0].scope_metrics == metrics.resource_metrics[0].scope_metrics


@pytest.mark.parametrize("data", [b"\x0a", b"\x0a\x05abc", b"\x08\x01", b"\xff" * 20, b"\x0a\xff\xff\xff\xff\xff\xff"])
def test_other_data_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="OTLP"):
        with_attributes(data, [])
