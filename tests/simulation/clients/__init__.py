"""Simulated clients that use only `protocol`. They record what they do, and get time and randomness from the world."""

from simulation.clients.admin import (
    ReplicaMover,
    TopicClient,
    admin_create_topic,
    admin_elect_unclean,
    admin_move_replicas,
)
from simulation.clients.careless import BatchingCopier, CarelessConsumer
from simulation.clients.client import Client, ClientContext, ClientStuck
from simulation.clients.connection import Address, Connection, Disconnected, NeverSent
from simulation.clients.consumer import Consumer
from simulation.clients.copier import Copier
from simulation.clients.group_member import GroupMember
from simulation.clients.job_queue import DeadLetterReader, JobProducer, Worker
from simulation.clients.limited_producer import LimitedProducer
from simulation.clients.offsets import OffsetCommitter, OffsetReader
from simulation.clients.operators import Operator, change_transaction_version, compact_logs_of
from simulation.clients.producer import IdempotentProducer, NonIdempotentProducer
from simulation.clients.recreation import RecreatedTopicProducer, ReplicaRemover, TopicRecreator
from simulation.clients.redriver import Redriver
from simulation.clients.share_member import ShareMember
from simulation.clients.user import UserProducer, change_access
from simulation.clients.voters import admin_add_voter, admin_remove_voter

__all__ = [
    "Address",
    "BatchingCopier",
    "CarelessConsumer",
    "Client",
    "ClientContext",
    "ClientStuck",
    "Connection",
    "Consumer",
    "Copier",
    "DeadLetterReader",
    "Disconnected",
    "GroupMember",
    "IdempotentProducer",
    "JobProducer",
    "LimitedProducer",
    "NeverSent",
    "NonIdempotentProducer",
    "OffsetCommitter",
    "OffsetReader",
    "Operator",
    "RecreatedTopicProducer",
    "Redriver",
    "ReplicaMover",
    "ReplicaRemover",
    "ShareMember",
    "TopicClient",
    "TopicRecreator",
    "UserProducer",
    "Worker",
    "admin_add_voter",
    "admin_create_topic",
    "admin_elect_unclean",
    "admin_move_replicas",
    "admin_remove_voter",
    "change_access",
    "change_transaction_version",
    "compact_logs_of",
]
