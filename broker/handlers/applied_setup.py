"""AppliedSetup (private API key 10010): `millstream apply` or a node reports which entries of a file it has applied.

The API needs no permission of its own. An entry counts only if the sender may make that change itself, so nobody can
keep a node from applying the users or ACLs of its file. The response does not depend on what is stored, so nobody can
test a password with it.
"""

from __future__ import annotations

from millstream.broker.controller.applied_setups import ENTRIES_MAX, decide_applied, decide_node_file
from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.metadata import SCHEMAS
from millstream.broker.metadata.applied_setups import Entries, key_digest
from millstream.broker.metadata.records import SetupSaltRecord
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER, CLUSTER_ACTION, WRITE_TOPIC, Operation, Permission, Resource
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import SETUP_DIGEST_BYTES, AppliedSetupRequest, AppliedSetupResponse

# What a sender needs for an entry of a topic, by the third part of its key.
_OF_TOPICS = {
    "": Permission(Resource.TOPIC, Operation.CREATE, or_on_cluster=Operation.CREATE),
    "partitions": Permission(Resource.TOPIC, Operation.ALTER),
    "setting": Permission(Resource.TOPIC, Operation.ALTER_CONFIGS),
    "records": WRITE_TOPIC,
}


async def handle(services: Services, context: RequestContext, request: AppliedSetupRequest) -> AppliedSetupResponse:
    if request.node_id >= 0:
        require(services, context, CLUSTER_ACTION)
    if len(request.entries) > ENTRIES_MAX:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"a cluster notes at most {ENTRIES_MAX:,} entries")
    entries, applied = await services.slices.run(_permitted_entries(services, context, request))
    proposals = services.controller.proposals
    if not proposals.image.applied_setups.salt:
        proposals.submit([SetupSaltRecord(services.controller.make_uuid())])
    stored = proposals.image.applied_setups
    records = decide_applied(stored, applied, context.session.principal)
    if request.node_id >= 0:
        records += decide_node_file(stored, request.node_id, entries)
    for record in records:
        proposals.submit([record])
    await shared(proposals.submit([]))
    return AppliedSetupResponse(salt=stored.salt)


def _permitted_entries(
    services: Services, context: RequestContext, request: AppliedSetupRequest
) -> Steps[tuple[Entries, Entries]]:
    """All entries that count, and those of them that the sender has just applied."""
    entries, applied = {}, {}
    for entry in request.entries:
        if len(entry.key) < 2 or len(entry.digest) != SETUP_DIGEST_BYTES:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "an entry needs a kind, a name and a digest")
        if _may_change(services, context, *entry.key[:3]):
            key = key_digest(entry.key)
            entries[key] = bytes(entry.digest)
            if entry.is_applied:
                applied[key] = entries[key]
        yield
    return entries, applied


def _may_change(services: Services, context: RequestContext, kind: str, name: str, part: str = "") -> bool:
    def may(permission: Permission, name: str) -> bool:
        return is_allowed(services, context, permission, name)

    # With this permission, the sender can grant itself all others.
    if is_allowed(services, context, ALTER_CLUSTER):
        return True
    match kind:
        case "topic":
            # The creator of a topic chooses all of its parts.
            return may(_OF_TOPICS[""], name) or (part in _OF_TOPICS and may(_OF_TOPICS[part], name))
        case "group":
            return may(Permission(Resource.GROUP, Operation.ALTER_CONFIGS), name)
        case "schema":
            return may(WRITE_TOPIC, SCHEMAS)
        case "quota":
            return is_allowed(services, context, Permission(Resource.CLUSTER, Operation.ALTER_CONFIGS))
    return False
