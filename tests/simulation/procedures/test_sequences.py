"""A cluster keeps one history through sequences of procedures, see `model.py`."""

import pytest

from simulation.procedures.model import PROCEDURE_S, SEARCH_S, Model

pytestmark = pytest.mark.exhaustive

PROCEDURES = 5
SEQUENCES = [
    (1, "write upload back_up write write write upload restore recover"),
    (1, "write write upload back_up drill write write upload recover"),
    (1, "back_up write write write upload take_metadata_from_backup"),
    (3, "write restart write recover_first_node write write write rejoin"),
    (1, "write work write write upload recover"),
    (3, "write back_up write restore_as_new_cluster write write rejoin"),
    (3, "write work back_up lose_a_node write write upload take_metadata_from_backup"),
    (3, "back_up write lose_a_node write write upload take_metadata_from_backup"),
    (3, "back_up write fetch_metadata fetch_metadata fetch_metadata write take_metadata_from_backup"),
]


@pytest.mark.parametrize(("nodes", "steps"), SEQUENCES)
def test_sequence_keeps_one_history(site, nodes, steps):
    Model(site, nodes).perform(*steps.split(), "write", "work")


@pytest.mark.parametrize("seed", range(2, 42))
def test_random_sequence_keeps_one_history(site, seed):
    Model(site, nodes=3 if seed % 3 else 1).perform_at_random(PROCEDURES)


def test_queue_waits_for_a_long_search_while_that_finds_segments(site):
    """The store loses requests, so this search outlasts the limit for one that finds nothing."""
    Model(site, nodes=1).perform("write", "work", *["write"] * 12, "upload", "recover", "work")


def test_missing_partition_gets_its_uploads_back_when_the_search_is_long(site):
    """Node 1 has no replica of archive-0, which stays empty until the search has read every segment."""
    model = Model(site, nodes=3)
    model.perform("write", "write", "write", "upload")
    refused = site.world.object_store.refused
    refused.add("head")
    site.world.after(PROCEDURE_S + SEARCH_S + 10, refused.clear)

    model.perform("recover_first_node")

    assert 0 in site.read(("archive", 0))
