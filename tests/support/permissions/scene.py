"""The resources of one test. A super user creates them, and what they contain has the word "secret" in it."""

import copy
import json
import uuid
from string import Template

from millstream.broker.handlers import APIS
from millstream.protocol import ApiKey, ErrorCode
from support.permissions.messages import ONE, batch, build, errors_in
from support.permissions.node import ADMIN, REGISTRY
from support.waiting import wait_until

# The name of each resource is its prefix and the tag of the scene.
PREFIXES = {name: f"{name}-" for name in ("topic", "new", "group", "transaction", "user", "subject")} | {"dlq": "dlq."}
COORDINATOR_TOPICS = ("__consumer_offsets", "__transaction_state", "__share_group_state")
NOT_READY = {
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
}

# Unless a row says otherwise, a request is about partition 0 of the scene's topic, its group and its transaction.
USUAL_FIELDS = {
    **dict.fromkeys(("topics", "topic_data", "partitions", "partition_data", "partition_indexes", "groups"), ONE),
    **dict.fromkeys(("timeout_ms", "session_timeout_ms", "rebalance_timeout_ms", "transaction_timeout_ms"), 60_000),
    **dict.fromkeys(("name", "topic_name", "resource_name"), "$topic"),
    "partition": 0,
    "group_id": "$group",
    "group_ids": ["$group"],
    "transactional_id": "$transaction",
}


class Scene:
    """`values` has the names, and the ids that the node has assigned. They fill the fields of the same name, and
    replace `$name` in texts. The topic has one record."""

    def __init__(self, node, given=(), *, has_topic=True):
        self.node = node
        self.has_topic = has_topic
        self.tag = uuid.uuid4().hex[:12]
        self.values = {name: prefix + self.tag for name, prefix in PREFIXES.items()}
        self.values |= {"tag": self.tag, "worker": node.worker.url.removeprefix("http://")}
        if has_topic:
            self.values["topic_id"] = self.create_topic("$topic", batch(b"secret-value"))
        for prepare in given:
            prepare(self)

    def create_topic(self, name, records):
        [topic] = self.do(ApiKey.CREATE_TOPICS, name=name, num_partitions=1, replication_factor=1).topics
        self.do(ApiKey.PRODUCE, topic_id=topic.topic_id, transactional_id=None, acks=-1, records=records)
        return topic.topic_id

    def with_values(self, values):
        other = copy.copy(self)
        other.values = self.values | values
        return other

    def resolve(self, value):
        if isinstance(value, list):
            return [self.resolve(item) for item in value]
        if isinstance(value, str) and "$" in value:
            return self.values[value[1:]] if value[1:] in self.values else Template(value).substitute(self.values)
        return value(self) if callable(value) else value

    def request(self, api, fields):
        return build(api, self.values | {name: self.resolve(value) for name, value in (USUAL_FIELDS | fields).items()})

    def user(self, allowed=(), denied=()):
        def resolved(grants):
            return frozenset(grant._replace(prefix=self.resolve(grant.prefix)) for grant in grants)

        return self.node.user(resolved(allowed), resolved(denied))

    def do(self, api, version=None, **fields):
        """Send a request as the super user. It must succeed."""
        request = self.request(api, fields)

        def attempt():
            response = self.node.call(ADMIN, request, APIS[api].max_version if version is None else version)
            assert errors_in(response) <= NOT_READY, response
            return None if errors_in(response) else response

        return wait_until(attempt, f"{api.name} succeeds")

    def do_in_registry(self, method, path, **content):
        status, text = self.node.http(ADMIN, REGISTRY, method, self.resolve(path), json.dumps(content))
        assert status == 200, text
        return json.loads(text)

    def state(self):
        """What a request could change. The coordinators' records of other scenes do not count: their members expire."""
        node = self.node
        # A redrive notes in its own group which jobs it is about to write, also if the writing is then refused.
        coordinated = b"".join(map(node.stored, COORDINATOR_TOPICS)).replace(f"{self.tag}-redrive".encode(), b"")
        return {
            "metadata": node.metadata_offset(),
            "start offset": node.call(ADMIN, self.request(ApiKey.LIST_OFFSETS, {"replica_id": -1, "timestamp": -2}), 7),
            "connectors": sum(request.command != "GET" for request in node.worker.requests),
            **{name: len(node.stored(self.resolve(name))) for name in ("$topic", "$dlq", "_schemas")},
            **{name: coordinated.count(self.values[name].encode()) for name in ("group", "transaction")},
        }
