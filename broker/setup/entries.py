"""The entries of a set-up file, whose digests `millstream apply` and nodes report to the cluster.

A node's start applies only entries that the cluster does not have (`metadata/applied_setups.py`).

| key | value |
|---|---|
| topic, NAME | empty |
| topic, NAME, partitions or replicas | the number |
| topic, NAME, records | a digest of the seed data |
| topic or group, NAME, setting, KEY | the value |
| schema, SUBJECT | a digest of the schema and of those that it refers to |
| schema, SUBJECT, compatibility | the level |
| mirror, NAME, setting, KEY | the value, or its hash if it is a secret |
| user, NAME | the mechanisms, and the password, hashed as for SCRAM |
| acl, its fields | empty |
| quota, KEY, the entity | the value |
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator
from typing import TypeAlias

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.client.quotas import Entity
from millstream.broker.security import ITERATIONS_MAX, Acl
from millstream.broker.setup.description import RecordsFile, Setup, SetupError
from millstream.broker.text.mirror_secrets import is_secret
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import (
    SETUP_DIGEST_BYTES,
    AppliedSetupRequest,
    AppliedSetupResponse,
    SetupEntry,
)

Key: TypeAlias = tuple[str, ...]


def note_applied(client: Client, setup: Setup, *, without: Collection[Key]) -> None:
    """Report that the other entries are applied, if the cluster stores that. Raises ClientError or KafkaError."""
    if PrivateApiKey.APPLIED_SETUP in client.retry(client.any).api_versions and (salt := report_entries(client, [])):
        digests = {key: digest for key, digest in digests_of(setup, salt).items() if key not in without}
        report_entries(client, [SetupEntry(key=list(key), digest=digest) for key, digest in digests.items()])


def report_entries(client: Client, entries: list[SetupEntry], node_id: int = -1) -> bytes:
    """Returns the cluster's salt, or nothing if the cluster stores no entries."""
    response = client.send_to_any(AppliedSetupRequest(node_id=node_id, entries=entries), AppliedSetupResponse)
    check(response.error_code, response.error_message, about="cannot note what was applied")
    return bytes(response.salt)


def digests_of(setup: Setup, salt: bytes) -> dict[Key, bytes]:
    """With the most iterations that SCRAM allows, no digest tests a password faster than the user's credential."""
    entries = entries_of(setup, salt, ITERATIONS_MAX)
    return {key: hashlib.sha256(salt + value.encode()).digest()[:SETUP_DIGEST_BYTES] for key, value in entries}


def entries_of(setup: Setup, salt: bytes, iterations: int) -> Iterator[tuple[Key, str]]:
    def hashed(secret: str, owner: str) -> str:
        return hashlib.pbkdf2_hmac("sha256", secret.encode(), salt + owner.encode(), iterations).hex()

    for name, topic in setup.topics.items():
        yield ("topic", name), ""
        for key, count in (("partitions", topic.partitions), ("replicas", topic.replicas)):
            if count is not None:
                yield ("topic", name, key), str(count.number)
        if topic.records is not None:
            yield ("topic", name, "records"), _digest_of_records(topic.records)
        yield from ((("topic", name, "setting", key), each.value) for key, each in topic.settings.items())
    for name, group in setup.groups.items():
        yield from ((("group", name, "setting", key), each.value) for key, each in group.settings.items())
    digests: dict[str, str] = {}
    for name, subject in setup.schemas.items():
        references = sorted((path, each, digests.get(each, "")) for path, each in subject.references.items())
        digests[name] = hashlib.sha256(msgspec.json.encode([subject.type, subject.text, references])).hexdigest()
        yield ("schema", name), digests[name]
        if subject.compatibility is not None:
            yield ("schema", name, "compatibility"), subject.compatibility
    for name, user in setup.users.items():
        yield ("user", name), " ".join([*sorted(user.mechanisms), hashed(user.password, name)])
    for name, mirror in setup.mirrors.items():
        for key, text in mirror.texts.items():
            yield ("mirror", name, "setting", key), hashed(text, name) if is_secret(key) else text
    yield from ((acl_key(acl), "") for acl in setup.acls)
    for entity, quota in setup.quotas.items():
        yield from ((quota_key(entity, key), str(value)) for key, value in quota.values.items())


def acl_key(acl: Acl) -> Key:
    kinds = (acl.effect, acl.operation, acl.resource, acl.pattern)
    return "acl", *(each.name for each in kinds), acl.name, acl.principal, acl.host


def quota_key(entity: Entity, key: str) -> Key:
    return "quota", str(key), *sorted(kind if name is None else f"{kind}={name}" for kind, name in entity)


def _digest_of_records(file: RecordsFile) -> str:
    try:
        with open(file.path, "rb") as content:
            return hashlib.file_digest(content, "sha256").hexdigest()
    except OSError as error:
        raise SetupError(file.place, f"cannot read {file.path}: {error.strerror}") from None
