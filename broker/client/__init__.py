"""A small blocking client for any Kafka-compatible cluster, from Kafka 2.1 on.

Read `client.py` first: it finds the right broker for a request, and retries. `connection.py` connects, logs in and
chooses versions. The other modules use both: for records, for offsets, and for the requests of administrators.
"""
