"""InitProducerId without a transactional id, in all versions."""

from __future__ import annotations

import errno

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse

ALL_VERSIONS = range(6)


def init(node, *, version: int = 5, identity: tuple[int, int] = (-1, -1)) -> InitProducerIdResponse:
    request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000)
    request.producer_id, request.producer_epoch = identity
    return node.call(request, version=version)


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_each_producer_gets_a_new_id_with_epoch_0(node, version: int) -> None:
    answers = [init(node, version=version) for _ in range(3)]
    assert [(a.error_code, a.producer_epoch) for a in answers] == [(ErrorCode.NONE, 0)] * 3
    assert len({a.producer_id for a in answers}) == 3
    node.restart()
    assert init(node, version=version).producer_id not in {a.producer_id for a in answers}


@pytest.mark.parametrize("version", [v for v in ALL_VERSIONS if v >= 3])
def test_idempotent_producer_gets_a_new_id_when_it_sends_its_old_one(node, version: int) -> None:
    first = init(node, version=version)
    again = init(node, version=version, identity=(first.producer_id, 7))
    assert (again.error_code, again.producer_epoch) == (ErrorCode.NONE, 0)
    assert again.producer_id != first.producer_id


@pytest.mark.parametrize("identity", [(5, -1), (-1, 5)])
def test_request_is_invalid_when_only_the_id_or_only_the_epoch_is_set(node, identity: tuple[int, int]) -> None:
    answer = init(node, identity=identity)
    assert (answer.error_code, answer.producer_id) == (ErrorCode.INVALID_REQUEST, -1)


def test_storage_error_is_returned_when_the_metadata_log_cannot_be_written(scripted_node) -> None:
    node = scripted_node(peers=())
    node.disk.fail("datasync", errno.EIO, path_part="metadata")
    answer = init(node)
    assert (answer.error_code, answer.producer_id) == (ErrorCode.KAFKA_STORAGE_ERROR, -1)
