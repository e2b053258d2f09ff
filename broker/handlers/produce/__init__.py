"""Produce (API key 0): append record batches to partitions.

v0–v1 carry message sets of magic 0, v2 of magic 1 (KIP-32); both are converted up. v3 carries record batches (KIP-98).
v7 allows zstd (KIP-110). v8 answers with the records that were refused (KIP-467). v9 is flexible. v10 names the
current leader with an error (KIP-951). v12 belongs to transactions V2 (KIP-890). v13 names topics by id (KIP-516).

Kafka 4 serves only v3–v13, but advertises v0 too, because librdkafka before 2.11 disables compression otherwise
(KAFKA-18659). Millstream also serves v0–v2.

Records are appended synchronously, in the order in which the connection received them. `pending.py` describes
what the request then waits for. If a batch takes long to validate, or its partition is being handed over,
`LargeBatches` appends or refuses it later. The next request of the connection waits until then.

Unlike Kafka:
- with auto.create.topics.enable, a request up to v12 creates a missing topic, if its user may. In Kafka, only Metadata
  does that. Produce does not bring back any of the 10,000 topics that were deleted last.
- a batch gets NOT_ENOUGH_REPLICAS if the partition has no state for its producer, and this broker has refused or
  dropped an earlier batch of it. Kafka 4.4 stores the later batch, and the earlier one is lost.
- a gap in a producer's sequences gets NOT_LEADER_OR_FOLLOWER for up to two attempts, if the leader is new or has
  refused the missing batch. After Kafka's OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka can store records twice.
- a transactional batch gets NOT_ENOUGH_REPLICAS if its partition got a new leader or a marker during the verification.
  Kafka returns NOT_LEADER_OR_FOLLOWER for the first, and INVALID_TXN_STATE for the second.

Not implemented:
- compressed batches that unpack to more than 16 MiB and more than a hundred times their size, batches of more than
  250,000 records of a few bytes, and records with more than 100,000 headers: MESSAGE_TOO_LARGE.
"""

from millstream.broker.handlers.produce.general_path import handle

__all__ = ["handle"]
