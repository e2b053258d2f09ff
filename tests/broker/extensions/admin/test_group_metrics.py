from __future__ import annotations

import pytest

from millstream.broker.event_loop.slices import finish
from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.extensions.admin.group_metrics import PARTITIONS_MAX, group_families, measure_lag

pytestmark = pytest.mark.exhaustive


def test_partitions_of_groups_are_left_out_when_there_are_too_many() -> None:
    committed = {("orders", index): 0 for index in range(PARTITIONS_MAX + 7)}
    groups = finish(measure_lag([GroupOffsets("billing", 1, committed)], dict.fromkeys(committed, 5), {}))

    lines = list(group_families(groups, has_partitions=True))

    assert sum(line.startswith("kafka_consumergroup_lag{") for line in lines) == PARTITIONS_MAX
    assert "millstream_group_partitions_left_out 7\n" in lines
    assert f'kafka_consumergroup_lag_sum{{consumergroup="billing",topic="orders"}} {5 * len(committed)}\n' in lines
