"""Permissions for the resources of a scene. They are deliberately independent of the broker's own constants."""

from typing import NamedTuple

from millstream.broker.security import Operation, Resource


class Grant(NamedTuple):
    """An operation on the resources whose names begin with `prefix`."""

    resource: Resource
    prefix: str
    operation: Operation

    def __repr__(self):
        return f"{self.operation.name} on {self.resource.name} {self.prefix}"


class Grants:
    """`TOPIC.READ` is a set with one grant. `TOPIC.CREATE | CLUSTER.CREATE` means that either is enough."""

    def __init__(self, resource, prefix):
        for operation in Operation:
            setattr(self, operation.name, frozenset([Grant(resource, prefix, operation)]))


TOPIC = Grants(Resource.TOPIC, "topic-")
NEW_TOPIC = Grants(Resource.TOPIC, "new-")
DEAD_LETTERS = Grants(Resource.TOPIC, "dlq.")
SCHEMAS = Grants(Resource.TOPIC, "_schemas")
GROUP = Grants(Resource.GROUP, "group-")
REDRIVE_GROUP = Grants(Resource.GROUP, "$group-redrive")
TRANSACTION = Grants(Resource.TRANSACTIONAL_ID, "transaction-")
CLUSTER = Grants(Resource.CLUSTER, "kafka-cluster")
OWNER = Grants(Resource.USER, "User:user-")
TOKEN = Grants(Resource.DELEGATION_TOKEN, "$token_id")
ANY_TOPIC = Grants(Resource.TOPIC, "*")

EVERYTHING = CLUSTER.ALL.union(*(Grants(each, "*").ALL for each in Resource if each is not Resource.CLUSTER))
