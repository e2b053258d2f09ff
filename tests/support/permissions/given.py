"""What a scene can contain, beside its topic."""

import json
import re
import struct

from millstream.broker.security import AclEffect, Operation, Resource
from millstream.protocol import ApiKey
from millstream.protocol.config_numbers import ResourceType
from support.network.canned_http import answer
from support.permissions.messages import ONE, batch
from support.permissions.node import ADMIN, CONSOLE, CREDENTIAL

# The fields of requests that the rows send, too.
CLASSIC_JOIN = {"protocol_type": "consumer", "protocols": ONE, "name": "range", "group_instance_id": "instance"}
JOIN = {"member_id": "$tag", "subscribed_topic_names": ["$topic"], "topic_partitions": []}
STREAMS_JOIN = {"member_id": "$tag", "topology": ONE, "subtopologies": ONE, "source_topics": ["$topic"]}
STREAMS_JOIN |= {"subtopology_id": "0", "process_id": "p", "active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
SHARE_FETCH = {"member_id": "$tag", "max_records": 10, "batch_size": 10}
TOKEN = {"owner_principal_type": "User", "owner_principal_name": "$user", "max_lifetime_ms": -1}
USER = CREDENTIAL | {"name": "$user"}
QUOTA = {"entries": ONE, "entity": ONE, "entity_type": "user", "entity_name": "$user", "ops": ONE}
QUOTA |= {"key": "producer_byte_rate", "value": 1000.0}
ACL = {"creations": ONE, "resource_type": Resource.TOPIC, "principal": "User:$user", "host": "*"}
ACL |= {"operation": Operation.READ, "permission_type": AclEffect.ALLOW}
SCHEMA = json.dumps({"type": "record", "name": "R", "fields": [{"name": "secret_field", "type": "int"}]})
REGISTRATION = {"schema": SCHEMA, "metadata": {"properties": {"owner": "sales"}}}


def new_number(scene):
    """A value that no other scene has given to a setting."""
    return str(int(scene.tag, 16))


def setting(kind, resource, name, value):
    fields = {"resources": ONE, "resource_type": kind, "resource_name": resource, "configuration_keys": [name]}
    return fields | {"configs": ONE, "name": name, "value": value}


def coordinators(scene):
    """All internal topics exist, and are loaded."""
    for key_type in (0, 1):
        scene.do(ApiKey.FIND_COORDINATOR, key_type=key_type, coordinator_keys=["any"])
    for prepare in (share_offsets, producer, schema):
        prepare(scene)


def compaction(scene):
    scene.do(ApiKey.INCREMENTAL_ALTER_CONFIGS, **setting(ResourceType.TOPIC, "$topic", "cleanup.policy", "compact"))


def throttled_node(scene):
    name = "leader.replication.throttled.rate"
    scene.do(ApiKey.INCREMENTAL_ALTER_CONFIGS, **setting(ResourceType.BROKER, "1", name, "1000000"))


def confirmed_removal(scene):
    """The field that confirms the removal of the node's throttle."""
    _, text = scene.node.http(ADMIN, CONSOLE, "POST", "/moves/limit", "shown=")
    return "".join(re.findall(r'name="shown" value="([^"]*)"', json.loads(text).get("confirmation", "")))


# --- groups ---


def offsets(scene):
    scene.do(ApiKey.OFFSET_COMMIT, committed_metadata="secret-metadata")


def joined_member(scene):
    joined = scene.do(ApiKey.JOIN_GROUP, **CLASSIC_JOIN)
    scene.values |= {"member_id": joined.member_id, "generation_id": joined.generation_id}


def classic_member(scene):
    joined_member(scene)
    topic = scene.values["topic"].encode()
    assignment = struct.pack(f">hih{len(topic)}siii6s", 0, 1, len(topic), topic, 1, 0, 6, b"secret")
    scene.do(ApiKey.SYNC_GROUP, assignments=ONE, assignment=assignment, protocol_type="consumer", protocol_name="range")


def consumer(scene):
    scene.do(ApiKey.CONSUMER_GROUP_HEARTBEAT, **JOIN | {"member_id": "secret-member"})


def streams_member(scene):
    scene.do(ApiKey.STREAMS_GROUP_HEARTBEAT, **STREAMS_JOIN | {"member_id": "secret-member"})


def share_offsets(scene):
    scene.do(ApiKey.ALTER_SHARE_GROUP_OFFSETS)


def share_member(scene):
    share_offsets(scene)
    scene.do(ApiKey.SHARE_GROUP_HEARTBEAT, **JOIN, rack_id="secret-rack")


def acquired_record(scene):
    share_member(scene)
    fetched = scene.do(ApiKey.SHARE_FETCH, **SHARE_FETCH, max_wait_ms=30_000)
    assert fetched.responses[0].partitions[0].acquired_records


def next_share_epoch(scene):
    """Opens the member's share session again, because some refused requests use up an epoch."""
    scene.do(ApiKey.SHARE_FETCH, **SHARE_FETCH)
    return 1


def paused_queue(scene):
    share_offsets(scene)
    scene.do(ApiKey.INCREMENTAL_ALTER_CONFIGS, **setting(ResourceType.GROUP, "$group", "share.delivery.pause", "true"))


def dead_letter(scene):
    about = {"topic": "$topic", "partition": "0", "offset": "0", "group": "$group", "delivery.count": "5"}
    about["message"] = "rejected"
    headers = [(f"__dlq.errors.{name}", scene.resolve(text).encode()) for name, text in about.items()]
    scene.create_topic("$dlq", batch(b"secret-job", headers))
    share_offsets(scene)
    name = "errors.deadletterqueue.topic.name"
    scene.do(ApiKey.INCREMENTAL_ALTER_CONFIGS, **setting(ResourceType.GROUP, "$group", name, "$dlq"))


# --- transactions ---


def producer(scene):
    started = scene.do(ApiKey.INIT_PRODUCER_ID)
    scene.values |= {"producer_id": started.producer_id, "producer_epoch": started.producer_epoch}


def transactional_batch(scene):
    return batch(b"x", producer_id=scene.values["producer_id"], producer_epoch=0, base_sequence=0, transactional=True)


def transaction(scene):
    producer(scene)
    scene.do(ApiKey.PRODUCE, acks=-1, records=transactional_batch)


# --- users ---


def user(scene):
    scene.do(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, **USER)


def acl(scene):
    scene.do(ApiKey.CREATE_ACLS, **ACL)


def quota(scene):
    scene.do(ApiKey.ALTER_CLIENT_QUOTAS, **QUOTA)


def token(scene):
    created = scene.do(ApiKey.CREATE_DELEGATION_TOKEN, **TOKEN)
    scene.values |= {"token_id": created.token_id, "hmac": created.hmac}


# --- extensions ---


def schema(scene):
    registered = scene.do_in_registry("POST", "/subjects/$subject/versions", **REGISTRATION)
    scene.values |= {"schema_id": registered["id"], "guid": registered["guid"]}


def subject_settings(scene):
    scene.do_in_registry("PUT", "/config/$subject", compatibility="NONE")
    scene.do_in_registry("PUT", "/mode/$subject", mode="READWRITE")


def empty_context(scene):
    scene.do_in_registry("POST", "/subjects/:.$tag:a/versions", schema=SCHEMA)
    for query in ("", "?permanent=true"):
        scene.do_in_registry("DELETE", f"/subjects/:.$tag:a{query}")


def record_with_schema(scene):
    schema_id = scene.do_in_registry("POST", "/subjects/$topic-value/versions", schema=SCHEMA)["id"]
    scene.do(ApiKey.PRODUCE, transactional_id=None, acks=-1, records=batch(struct.pack(">bib", 0, schema_id, 2)))


def connect_answers(content):
    def prepare(scene):
        scene.node.worker.answers[:] = [answer(scene.resolve(json.dumps(content)).encode())] * 100

    return prepare
