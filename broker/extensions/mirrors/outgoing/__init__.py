"""Copies topics of this cluster to a Kafka cluster, as a producer. Read `outgoing_mirror.py` first."""
