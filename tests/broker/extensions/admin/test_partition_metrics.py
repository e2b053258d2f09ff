"""Metrics of tiered storage have Kafka's names, and one value for each topic."""

from __future__ import annotations

from support.tiering.tiered_node import TOPIC, tiered_node

from millstream.broker.extensions.admin.partition_metrics import tiering_families


def test_metrics_count_what_is_in_the_object_store_and_what_is_not_copied_yet() -> None:
    with tiered_node() as node:
        log, copies = node.partition.log, node.tiering.remote_log_of(node.partition)
        node.tiering.counts.bytes[TOPIC] += 1000
        log.roll()
        page = "".join(tiering_families(node.tiering, [node.partition]))

        def value_of(name: str) -> int:
            prefix = f'kafka_server_brokertopicmetrics_{name}{{topic="{TOPIC}"}} '
            [value] = [line.removeprefix(prefix) for line in page.splitlines() if line.startswith(prefix)]
            return int(value)

        assert value_of("remotecopybytes_total") == 1000
        assert value_of("remotelogsizebytes") == sum(segment.size_bytes for segment in copies.segments) > 0
        assert value_of("remotelogmetadatacount") == len(copies.segments)
        assert value_of("remotecopylagsegments") == 1
        assert value_of("remotecopylagbytes") == log.segments[-2].size_bytes
