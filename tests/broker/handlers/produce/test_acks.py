"""Produce requests with acks=0, which have no response."""

from __future__ import annotations

import errno

import pytest
from support.log import batch
from support.processes.data_node import data_node
from support.processes.raw_client import produce_request

from millstream.broker.handlers import produce
from millstream.broker.network.request import CloseConnection
from millstream.protocol import ErrorCode


def test_request_with_acks_0_counts_towards_the_memory_limit_until_it_is_durable() -> None:
    """Otherwise a producer could send faster than the disk writes, without a limit."""
    with data_node() as node:
        node.create("orders")
        node.begin(produce.handle, produce_request("orders", batch(b"x"), acks=0), version=8)
        node.run_loop()
        assert node.answers == []
        node.commit()
        assert node.answers == [None]


def test_connection_is_closed_when_a_request_with_acks_0_is_invalid() -> None:
    with data_node() as node:
        node.create("orders")
        node.begin(produce.handle, produce_request("orders", b"garbage" * 20, acks=0), version=8)
        (answer,) = node.answers
        assert isinstance(answer, CloseConnection)


@pytest.mark.parametrize("path_part", ["orders-0", "journal"])
def test_connection_is_closed_when_a_request_with_acks_0_cannot_be_written(path_part: str) -> None:
    """Otherwise the producer would not notice that its records are lost."""
    with data_node() as node:
        node.create("orders")
        node.disk.fail("write", errno.EIO, path_part=path_part)
        node.begin(produce.handle, produce_request("orders", batch(b"x"), acks=0), version=8)
        node.run_loop()
        if path_part == "journal":
            node.commit()
            node.run_loop()
            node.partitions.refuse_writes("the journal failed")
        (answer,) = node.answers
        assert isinstance(answer, CloseConnection)
        assert "KAFKA_STORAGE_ERROR" in str(answer)


def test_refusal_of_the_disk_is_explained() -> None:
    with data_node() as node:
        node.create("orders")
        node.disk.fail("write", errno.ENOSPC, path_part="orders-0")
        node.begin(produce.handle, produce_request("orders", batch(b"x"), acks=-1), version=8)
        node.run_loop()
        (answer,) = node.answers
        refused = answer.responses[0].partition_responses[0]
        assert refused.error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert refused.error_message.startswith("the disk of the broker refused the records")
