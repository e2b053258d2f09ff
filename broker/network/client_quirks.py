"""Turns the name and version of a client's software (KIP-511) into flags. No other module compares them."""

from __future__ import annotations

_UNNAMED = "unknown"


class ClientSoftware:
    """Each quirk has the versions in which it was seen, and its test. It applies until a fixed version is known."""

    def __init__(self, name: str = _UNNAMED, version: str = _UNNAMED) -> None:
        self.name, self.version = name, version
        self.text = "" if name == _UNNAMED else f"{name} {version}"
        # Millstream's nodes and tools. Any client can claim this, so it grants no permission.
        self.is_millstream = name == "millstream"
        self.is_node = self.is_millstream and version == "node"

        # Most bindings with another name mention librdkafka in their version.
        is_librdkafka = name.startswith(("librdkafka", "confluent-kafka", "ClickHouse")) or "librdkafka" in version
        # 2.16, see https://github.com/confluentinc/librdkafka/issues/5586
        # test_librdkafka_reads_when_its_coordinator_moves_during_the_assignment
        self.repeats_only_unstable_offset_fetches = is_librdkafka
        # 2.16: test_first_limit_is_only_for_librdkafka_in_a_group_without_its_own
        self.cannot_limit_share_fetches = is_librdkafka
        # 2.16: test_member_that_asks_brokers_in_turn_waits_briefly_at_each
        self.share_fetches_brokers_in_turn = is_librdkafka
        # librdkafka 2.16, Java 4.3: test_busy_member_commits_its_record_before_the_reset_and_reads_the_seed_data_once
        self.drops_positions_in_eager_rebalances = is_librdkafka or name == "apache-kafka-java"

        # aiokafka sends no name, so other software without a name gets its workarounds too.
        is_aiokafka = name.startswith((_UNNAMED, "aiokafka"))
        # 0.15: test_failed_fetch_has_its_error_where_the_version_expects_it
        self.ignores_group_error_of_offset_fetch = is_aiokafka
        # 0.15: test_aiokafka_reads_when_the_leader_moves_before_it_has_looked_up_its_offset
        self.keeps_asking_former_leader_for_offsets = is_aiokafka
        # 0.15: test_member_that_may_be_aiokafka_gets_its_partitions_at_its_offset_fetch
        self.reads_old_positions_until_offset_fetch = is_aiokafka


UNNAMED_SOFTWARE = ClientSoftware()
