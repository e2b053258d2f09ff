"""The permissions of each route of the console and the schema registry.

A route of the console needs what a Kafka client needs for the same work.
docs/operations/security.md has the other rules.
"""

from urllib.parse import urlencode

from support.permissions import given
from support.permissions.grants import (
    ANY_TOPIC,
    CLUSTER,
    DEAD_LETTERS,
    GROUP,
    NEW_TOPIC,
    REDRIVE_GROUP,
    SCHEMAS,
    TOPIC,
    TRANSACTION,
)
from support.permissions.node import REGISTRY
from support.permissions.rows import Route

CREATE = NEW_TOPIC.CREATE | CLUSTER.CREATE
# A client finds a topic or a group before it uses it.
READ, WRITE = [TOPIC.DESCRIBE, TOPIC.READ], [TOPIC.DESCRIBE, TOPIC.WRITE]
ERASE = [TOPIC.READ, TOPIC.WRITE, TOPIC.DESCRIBE_CONFIGS]
ACL = {"principal": "User:$user", "host": "*", "permission": "allow", "operation": "read", "resource": "topic"}
ACL |= {"pattern": "literal", "name": "$topic"}
SIZE = r'"size_bytes": \d'
GROUP_KINDS = {"": given.offsets, "share": given.share_offsets}


def action(path, needs, fields, prepared=(), **options):
    return Route(f"POST {path}", needs, fields, prepared, changes=True, **options)


TOPICS = [
    Route(
        "GET /topics?filter=$tag",
        [],
        shows={TOPIC.DESCRIBE: "$topic", TOPIC.DESCRIBE_CONFIGS: "retention_ms", CLUSTER.DESCRIBE: SIZE},
    ),
    Route(
        "GET /topics/$topic",
        [TOPIC.DESCRIBE],
        {},
        [given.acl, given.record_with_schema],
        shows={
            TOPIC.READ: "secret-value",
            TOPIC.DESCRIBE_CONFIGS: "segment.bytes",
            CLUSTER.DESCRIBE: f"$user|{SIZE}",
            SCHEMAS.READ: "secret_field",
        },
    ),
    Route("GET /topics/$topic/groups", [TOPIC.DESCRIBE], {}, [given.offsets], shows={GROUP.DESCRIBE: "$group"}),
    Route(
        "GET /topics/$topic/send",
        [TOPIC.DESCRIBE],
        {},
        [given.record_with_schema],
        shows={SCHEMAS.READ: "$topic-value"},
    ),
    Route("GET /topics/$topic/send?partition=0&offset=0", READ, returns="secret-value"),
    Route("GET /topics/$topic/download", READ, returns="secret-value"),
    Route("GET /topics/$topic/download?type=invalid", READ, fails=400),
    Route("GET /topics/$topic/events", READ),
    Route("GET /topics/$topic/deletion?before=end", [TOPIC.DESCRIBE, TOPIC.DELETE]),
    Route("GET /topics/$topic/erasure?key=absent", ERASE, {}, [given.compaction]),
    Route("POST /topics/$topic/erasure", ERASE, {"key": "absent"}, [given.compaction]),
    action("/topics", [CREATE], {"name": "$new"}),
    action("/topics/$topic/partitions", [TOPIC.DESCRIBE, TOPIC.ALTER], {"partitions": 2, "confirm": "$topic"}),
    action("/topics/$topic/settings", [TOPIC.DESCRIBE, TOPIC.ALTER_CONFIGS], {"name": "segment.ms", "value": 10**9}),
    action("/topics/$topic/messages", WRITE, {"value": "x"}),
    action("/topics/$topic/lines", WRITE, {"lines": "x"}),
    Route("POST /topics/$topic/lines", WRITE, {"format": "invalid"}, case="invalid", fails=400),
    action(
        "/topics/$topic/copies",
        [*READ, DEAD_LETTERS.WRITE],
        {"partition": 0, "offset": 0, "to": "$dlq"},
        [given.dead_letter],
    ),
    action("/topics/$topic/duplicate", [TOPIC.DESCRIBE, TOPIC.DESCRIBE_CONFIGS, CREATE], {"to": "$new"}),
    action(
        "/topics/$topic/duplicate",
        [*READ, TOPIC.DESCRIBE_CONFIGS, CREATE, NEW_TOPIC.WRITE],
        {"to": "$new", "messages": "true"},
        case="with messages",
    ),
    Route("POST /topics/$topic/stop-copying", WRITE, fails=400),
    action("/topics/$topic/deletion", [TOPIC.DESCRIBE, TOPIC.DELETE], {"offsets": '{"0": 1}', "confirm": "$topic"}),
    action("/topics/$topic/delete", [TOPIC.DESCRIBE, TOPIC.DELETE | CLUSTER.DELETE], {"confirm": "$topic"}),
]

GROUPS = [
    Route("GET /groups?filter=$tag", [], {}, [given.offsets], shows={GROUP.DESCRIBE: "$group"}),
    Route(
        "GET /groups/$group",
        [GROUP.DESCRIBE],
        {},
        [given.offsets, given.classic_member],
        shows={TOPIC.DESCRIBE: "$topic"},
    ),
    *[
        Route("GET /groups/$group", [GROUP.DESCRIBE, TOPIC.DESCRIBE], {}, [member], member.__name__, returns="$topic")
        for member in (given.consumer, given.share_member, given.streams_member)
    ],
    Route(
        "GET /groups/$group/queue",
        [GROUP.DESCRIBE],
        {},
        [given.dead_letter],
        shows={
            GROUP.DESCRIBE_CONFIGS: "$dlq|secret-job",
            DEAD_LETTERS.READ: "secret-job",
            REDRIVE_GROUP.DESCRIBE: "secret-job",
        },
    ),
    Route(
        "GET /groups/$group/queue",
        [GROUP.DESCRIBE],
        {},
        [given.share_offsets],
        "topics",
        shows={TOPIC.DESCRIBE: '"waiting": 1'},
    ),
    Route("GET /groups/$group/reset?to=latest&topic=$topic", [GROUP.DESCRIBE, *READ], {}, [given.offsets]),
    *[
        action(f"/groups/$group/{name}", [GROUP.DESCRIBE, *needs], fields, [offsets], case=case)
        for case, offsets in GROUP_KINDS.items()
        for name, needs, fields in [
            ("offsets", [GROUP.READ, TOPIC.READ], {"offsets": '{"$topic": {"0": 1}}'}),
            ("forget", [GROUP.DELETE, TOPIC.READ], {"topic": "$topic"}),
            ("delete", [GROUP.DELETE], {"confirm": "$group"}),
        ]
    ],
    action("/groups/$group/pause", [GROUP.ALTER_CONFIGS], {"paused": "true"}, [given.share_offsets]),
    action(
        "/groups/$group/redrive",
        [GROUP.DESCRIBE, GROUP.DESCRIBE_CONFIGS, REDRIVE_GROUP.READ, DEAD_LETTERS.READ, TOPIC.READ, TOPIC.WRITE],
        {},
        [given.dead_letter],
        knows_topic=True,
    ),
    action(
        "/transactions/abort",
        [TOPIC.READ, TRANSACTION.WRITE],
        {"topic": "$topic", "partition": 0, "start_offset": 1},
        [given.transaction],
    ),
    Route(
        "GET /transactions?filter=$tag",
        [],
        {},
        [given.transaction],
        shows={TRANSACTION.DESCRIBE: "$transaction", TOPIC.DESCRIBE: "$topic"},
    ),
]

NODES = [
    Route(
        "GET /clients",
        [CLUSTER.DESCRIBE | CLUSTER.CLUSTER_ACTION],
        {},
        [given.offsets],
        shows={TOPIC.DESCRIBE: "$topic", GROUP.DESCRIBE: "$group"},
    ),
    Route(
        "GET /",
        [],
        {},
        [given.offsets],
        shows={
            GROUP.DESCRIBE: "group-[0-9a-f]{12}",
            ANY_TOPIC.DESCRIBE: r'"lag": [1-9]',
            CLUSTER.DESCRIBE: r'"disk\w*": \d',
        },
    ),
    Route("GET /assets/icon.svg", []),
    Route(
        "GET /search?q=$tag",
        [],
        {},
        [given.offsets, given.schema, given.user, given.connect_answers(["connector-$tag"])],
        shows={
            TOPIC.DESCRIBE: "$topic",
            GROUP.DESCRIBE: "$group",
            SCHEMAS.READ: "$subject",
            CLUSTER.DESCRIBE: "$user|connector-$tag",
        },
    ),
    Route(
        "GET /nodes/1",
        [CLUSTER.DESCRIBE | CLUSTER.DESCRIBE_CONFIGS],
        shows={
            CLUSTER.DESCRIBE: r'"data_bytes": [1-9]',
            CLUSTER.DESCRIBE_CONFIGS: "log.cleaner.backoff.ms",
            TOPIC.DESCRIBE: "topic-[0-9a-f]{12}",
        },
    ),
    action("/nodes/1/settings", [CLUSTER.ALTER_CONFIGS], {"name": "log.cleaner.backoff.ms", "value": given.new_number}),
    Route("GET /moves", [CLUSTER.DESCRIBE]),
    Route("GET /moves/plan?topic=$topic", [CLUSTER.ALTER]),
    Route("POST /moves", [CLUSTER.ALTER], {"replicas": '{"$topic": {"0": [1]}}'}),
    action(
        "/moves/limit",
        [CLUSTER.ALTER, CLUSTER.ALTER_CONFIGS],
        {"shown": given.confirmed_removal},
        [given.throttled_node],
    ),
    Route("GET /mirrors", [CLUSTER.DESCRIBE]),
    Route("GET /mirrors/main", [CLUSTER.DESCRIBE], fails=404),
    Route("GET /mirrors/main/change?action=pause", [CLUSTER.ALTER], fails=400),
    Route("POST /mirrors/main", [CLUSTER.ALTER], {"action": "promote"}, fails=400),
]

USERS = [
    Route("GET /access?filter=$tag", [], {}, [given.user, given.acl], shows={CLUSTER.DESCRIBE: "$topic"}),
    Route("GET /access?filter=$tag", [], {}, [given.user], "users", shows={CLUSTER.DESCRIBE: "$user"}),
    Route("GET /access?filter=$tag", [], {}, [given.quota], "quotas", shows={CLUSTER.DESCRIBE_CONFIGS: "$user"}),
    Route(f"GET /access/acl?{urlencode(ACL, safe='$')}", [CLUSTER.DESCRIBE], {}, [given.acl], returns="no longer"),
    action("/access/users", [CLUSTER.ALTER], {"name": "$user", "password": "password"}),
    action(
        "/access/users/delete", [CLUSTER.DESCRIBE, CLUSTER.ALTER], {"name": "$user", "confirm": "$user"}, [given.user]
    ),
    action("/access/acls", [CLUSTER.ALTER], ACL),
    action("/access/acls/delete", [CLUSTER.ALTER], ACL, [given.acl]),
    action("/access/permissions", [CLUSTER.ALTER], {"sentence": "$user may read $topic"}),
    action("/access/quotas", [CLUSTER.ALTER_CONFIGS], {"user": "$user", "quota": "producer_byte_rate", "value": 1000}),
]

DELETE_SCHEMAS = SCHEMAS.DELETE | CLUSTER.DELETE
OTHER_SYSTEMS = [
    Route("GET /schemas?filter=$tag", [SCHEMAS.READ], {}, [given.schema], returns="$subject"),
    Route("GET /schemas/$subject", [SCHEMAS.READ], {}, [given.schema], returns="secret_field"),
    action("/schemas", [SCHEMAS.READ, SCHEMAS.WRITE], {"subject": "$subject", "schema": '"int"'}),
    action("/schemas/$subject/compatibility", [SCHEMAS.ALTER], {"level": "NONE"}, [given.schema]),
    action("/schemas/$subject/delete", [DELETE_SCHEMAS], {"confirm": "$subject"}, [given.schema]),
    *[
        Route(f"GET /connect{path}", [CLUSTER.DESCRIBE], {}, [given.connect_answers(content)], returns="secret-")
        for path, content in {
            "": {"secret-name": {}},
            "/$worker": [{"class": "secret-class"}],
            "/$worker/sink": {"type": "secret-type"},
        }.items()
    ],
    action("/connect/$worker", [CLUSTER.ALTER], {"name": "sink", "settings": "a=b"}, [given.connect_answers({})]),
    action("/connect/$worker/sink", [CLUSTER.ALTER], {"action": "pause"}, [given.connect_answers({})]),
]

CONSOLE_ROWS = [*NODES, *USERS, *TOPICS, *GROUPS, *OTHER_SYSTEMS]


def registry_read(target, fields=None):
    return Route(target, [SCHEMAS.READ], fields or {}, [given.schema], server=REGISTRY)


def registry_change(target, grant, fields=None, prepare=given.schema):
    return Route(target, [grant], fields or {}, [prepare], changes=True, server=REGISTRY)


REGISTRY_ROWS = [
    *[registry_read(f"GET /{path}") for path in ("", "subjects", "config", "mode", "contexts", "associations")],
    *[registry_read(f"GET /v1/metadata/{path}") for path in ("id", "version", "deployment")],
    *[registry_read(f"GET /subjects/$subject/{path}") for path in ("metadata", "versions")],
    *[registry_read(f"GET /subjects/$subject/versions/1{path}") for path in ("", "/schema", "/referencedby")],
    *[registry_read(f"GET /schemas{path}") for path in ("", "/types", "/guids/$guid", "/guids/$guid/ids")],
    *[registry_read(f"GET /schemas/ids/$schema_id{path}") for path in ("", "/schema", "/subjects", "/versions")],
    registry_read("POST /"),
    registry_read("POST /subjects/$subject", given.REGISTRATION),
    registry_read("POST /compatibility/subjects/$subject/versions/1", {"schema": '"int"'}),
    Route(
        "POST /subjects/$subject/versions",
        [SCHEMAS.READ | SCHEMAS.WRITE],
        given.REGISTRATION,
        [given.schema],
        server=REGISTRY,
    ),
    registry_change("POST /subjects/$new/versions", SCHEMAS.WRITE, {"schema": '"int"'}),
    registry_change("POST /contexts/:.$tag:/subjects/$new/versions", SCHEMAS.WRITE, {"schema": '"int"'}),
    Route(
        "POST /subjects/$subject/versions?force=true",
        [SCHEMAS.WRITE, SCHEMAS.ALTER],
        {"schema": '"int"'},
        [given.schema],
        changes=True,
        server=REGISTRY,
    ),
    registry_change("PUT /config/$subject", SCHEMAS.ALTER, {"compatibility": "NONE"}),
    registry_change("PUT /mode/$subject", SCHEMAS.ALTER, {"mode": "READONLY"}),
    registry_change("DELETE /subjects/$subject", DELETE_SCHEMAS),
    registry_change("DELETE /subjects/$subject/versions/1", DELETE_SCHEMAS),
    registry_change("DELETE /config/$subject", SCHEMAS.ALTER, prepare=given.subject_settings),
    registry_change("DELETE /mode/$subject", SCHEMAS.ALTER, prepare=given.subject_settings),
    registry_change("DELETE /contexts/:.$tag:", DELETE_SCHEMAS, prepare=given.empty_context),
]
