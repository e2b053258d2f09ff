"""How fast topics grow, from what successive visits of the console read."""

from __future__ import annotations

from millstream.broker.extensions.console.gateway.partition_logs import AGE_MAX_S, WriteRates

TOPIC = b"1" * 16


def test_rate_is_unknown_until_there_are_two_readings() -> None:
    rates = WriteRates()

    assert rates.add(TOPIC, 100, 0.0) is None
    assert rates.add(TOPIC, 150, 5.0) == 10.0
    assert rates.add(b"2" * 16, 150, 5.0) is None


def test_rate_is_that_of_the_latest_visits() -> None:
    rates = WriteRates()

    found = [rates.add(TOPIC, records, time_s) for time_s, records in ((0.0, 0), (5.0, 500), (10.0, 500), (15.0, 505))]

    assert found == [None, 100.0, 0.0, 1.0]


def test_visits_in_quick_succession_do_not_shorten_the_time_that_is_measured() -> None:
    rates = WriteRates()
    rates.add(TOPIC, 0, 0.0)

    assert rates.add(TOPIC, 7, 0.1) is None
    assert rates.add(TOPIC, 50, 5.0) == 10.0
    assert rates.add(TOPIC, 102, 5.1) == 20.0


def test_old_readings_are_forgotten() -> None:
    rates = WriteRates()
    for number in range(100):
        rates.add(b"%016d" % number, 0, 0.0)

    assert rates.add(TOPIC, 0, AGE_MAX_S + 1) is None
    assert rates.add(b"%016d" % 99, 1_000, AGE_MAX_S + 1) is None
    for time_s in range(100):
        rates.add(TOPIC, 0, AGE_MAX_S + 2 + time_s)
    assert len(rates) == 2


def test_deleted_records_are_no_negative_rate() -> None:
    rates = WriteRates()
    rates.add(TOPIC, 100, 0.0)

    assert rates.add(TOPIC, 90, 5.0) == 0.0
