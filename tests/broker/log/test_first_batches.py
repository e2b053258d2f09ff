"""With which batch an unknown producer may begin."""

from __future__ import annotations

import pytest

from millstream.broker.log.producers.first_batches import FirstBatches
from millstream.protocol import KafkaError
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN, Record, build_batch, read_batch_header


def test_forgotten_producer_with_a_chosen_id_does_not_let_batches_of_others_overtake():
    batch = build_batch([Record(0, 0, None, b"x", [])], producer_id=7, producer_epoch=0, base_sequence=5)
    first_batches = FirstBatches()

    first_batches.forgotten(CHOSEN_PRODUCER_ID_MIN)

    with pytest.raises(KafkaError, match="earlier batches may be missing"):
        first_batches.check(read_batch_header(batch, 0))
