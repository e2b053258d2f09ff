"""Access control entries as sentences: "alice may read orders*".

| part | examples |
|---|---|
| who | `alice`, `everybody`, `Group:staff` |
| | `may`, `may not` |
| what | `read`, `read and write`, `see the settings of`, `do everything with` |
| where | `orders`, `orders*`, `every topic`, `group billing*`, `the cluster` |
| from | nothing, or `from 10.0.0.7` |

A name means a topic, unless a resource type such as `group` comes before it. A name that contains spaces or a literal
`*` is in quotation marks.
A topic whose name could mean something else needs the word `topic`: `topic groups`.
Every entry has one sentence, and that sentence has no other meaning.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

from millstream.broker.security import CLUSTER_NAME, Acl, AclEffect, Operation, PatternType, Resource, word_of

EVERYBODY = "everybody"
# Words that hardly mean a user of that name. Such a user is written with its type, as in User:all.
_NO_NAMES = frozenset((EVERYBODY, "everyone", "anybody", "anyone", "all", "nobody"))
# The verbs of each operation. Sentences use the first. People may type the others, and the names of operations, too.
_VERBS = {
    Operation.ALL: ("do everything with",),
    Operation.READ: ("read", "read from", "consume"),
    Operation.WRITE: ("write to", "write", "produce to"),
    Operation.CREATE: ("create",),
    Operation.DELETE: ("delete",),
    Operation.ALTER: ("change", "alter"),
    Operation.DESCRIBE: ("see", "describe"),
    Operation.CLUSTER_ACTION: ("act as a node of",),
    Operation.DESCRIBE_CONFIGS: ("see the settings of",),
    Operation.ALTER_CONFIGS: ("change the settings of",),
    Operation.IDEMPOTENT_WRITE: ("write idempotently to",),
    Operation.CREATE_TOKENS: ("create tokens for",),
    Operation.DESCRIBE_TOKENS: ("see the tokens of",),
    Operation.TWO_PHASE_COMMIT: ("commit in two phases with",),
}
_KINDS = {
    Resource.TOPIC: "topic",
    Resource.GROUP: "group",
    Resource.TRANSACTIONAL_ID: "transactional id",
    Resource.DELEGATION_TOKEN: "delegation token",
    Resource.USER: "user",
}
THE_CLUSTER = "the cluster"
_WILDCARD = "*"
# Words that a user probably does not mean as a topic name, each with the wording to suggest instead.
_AMBIGUOUS = {
    **dict.fromkeys(("group", "groups"), '"every group" or "group NAME"'),
    **dict.fromkeys(("topic", "topics", "all", "everything", "anything"), '"every topic"'),
    "cluster": f'"{THE_CLUSTER}"',
}
_OPERATIONS = {text: operation for operation, texts in _VERBS.items() for text in (*texts, word_of(operation))}
_KIND = "|".join([f"{name}s?" for name in _KINDS.values()])
_NAME = r'"(?:[^"\\]|\\.)*"\*?|[^\s"]\S*?'
_SENTENCE = re.compile(
    rf"\s*(?P<who>{_NAME})\s+may\s+(?P<no>not\s+)?(?P<verbs>(?:{{verbs}})(?:\s*(?:,|\band\b)\s*(?:{{verbs}}))*)\s+"
    rf"(?:(?P<all>{THE_CLUSTER})|every\s+(?P<every>{_KIND})|(?:(?P<kind>{_KIND})\s+)?(?P<name>{_NAME}))"
    rf"(?:\s+from\s+(?P<host>{_NAME}))?\s*\.?\s*".replace(
        "{verbs}", "|".join(map(re.escape, sorted(_OPERATIONS, key=len, reverse=True)))
    )
)
CHARACTERS_MAX = 1000
HELP = 'write a sentence such as "alice may read orders*" or "bob may not write to group billing"'


def sentence_of(acl: Acl) -> str:
    host = "" if acl.host == _WILDCARD else f" from {_quoted(acl.host)}"
    return f"{who(acl.principal)} {may(acl.effect)} {verb(acl.operation)} {where(acl)}{host}"


def who(principal: str) -> str:
    if principal == "User:*":
        return EVERYBODY
    name = principal.removeprefix("User:")
    return _quoted(principal if name.lower() in _NO_NAMES or ":" in name or not name else name)


def may(effect: AclEffect) -> str:
    return "may" if effect is AclEffect.ALLOW else "may not"


def verb(operation: Operation) -> str:
    return _VERBS[operation][0]


def where(acl: Acl) -> str:
    """The part of an ACL's sentence that names its resources, such as `orders*` or `every topic`."""
    if acl.resource is Resource.CLUSTER and (acl.name, acl.pattern) == (CLUSTER_NAME, PatternType.LITERAL):
        return THE_CLUSTER
    kind = _KINDS.get(acl.resource, "cluster")
    if acl.pattern is PatternType.LITERAL and acl.name == _WILDCARD:
        return f"every {kind}"
    # A name that ends with "." is quoted, because the dot could be read as the end of the sentence. A prefix needs no
    # quotes for that reason, because `*` follows it.
    name = f"{_quoted(acl.name, ends='')}*" if acl.pattern is PatternType.PREFIXED else _quoted(acl.name)
    return name if acl.resource is Resource.TOPIC and name not in _AMBIGUOUS else f"{kind} {name}"


def acls_of(sentence: str) -> list[Acl]:
    """The entries that a sentence stands for: one for each verb. Raises ValueError, which says what to type."""
    found = _SENTENCE.fullmatch(sentence) if len(sentence) <= CHARACTERS_MAX else None
    if found is None:
        raise ValueError(f"this sentence is not understood: {HELP}")
    pattern = PatternType.LITERAL
    if found["all"]:
        resource, name = Resource.CLUSTER, CLUSTER_NAME
    elif found["every"]:
        resource, name = _resource(found["every"]), _WILDCARD
    else:
        if not found["kind"] and (word := found["name"]) in _AMBIGUOUS:
            raise ValueError(
                f'what does "{word}" mean? Write {_AMBIGUOUS[word]}, or "topic {word}" for a topic of this name'
            )
        resource = _resource(found["kind"] or "topic")
        name, is_prefix = _unquoted(found["name"])
        if is_prefix and name:
            pattern = PatternType.PREFIXED
        elif is_prefix:
            name = _WILDCARD
    principal, is_prefix = _unquoted(found["who"])
    if is_prefix:
        raise ValueError(f"a permission is for one user or for {EVERYBODY}, not for {found['who']}")
    if found["who"] == EVERYBODY:
        principal = "User:*"
    elif found["who"].lower() in _NO_NAMES:
        raise ValueError(f'who is "{principal}"? Write {EVERYBODY} for all users, or User:{principal} for one user')
    elif ":" not in principal:
        principal = f"User:{principal}"
    host, is_prefix = _unquoted(found["host"] or _WILDCARD)
    if is_prefix and host:
        raise ValueError(f"{found['host']} is no address: write one such as 10.0.0.7, or a network such as 10.0.0.0/24")
    return [
        Acl(
            resource=resource,
            pattern=pattern,
            name=name,
            principal=principal,
            host=host or _WILDCARD,
            operation=operation,
            effect=AclEffect.DENY if found["no"] else AclEffect.ALLOW,
        )
        for operation in _operations(found["verbs"])
    ]


def _operations(text: str) -> Iterable[Operation]:
    return dict.fromkeys(
        [_OPERATIONS[" ".join(each.split())] for each in re.split(r"\s*(?:,|\band\b)\s*", text) if each]
    )


def _resource(kind: str) -> Resource:
    return next(resource for resource, name in _KINDS.items() if kind in (name, f"{name}s"))


def _quoted(name: str, ends: str = ".") -> str:
    """The name as a sentence has it: quoted if it is empty, contains a space, `"` or `*`, or ends with `ends`."""
    is_plain = re.fullmatch(r'[^\s"*]+', name) and not (ends and name.endswith(ends))
    return name if is_plain else json.dumps(name, ensure_ascii=False)


def _unquoted(text: str) -> tuple[str, bool]:
    """The name, and whether a `*` follows it. Raises ValueError for a `*` in another place."""
    is_prefix = text.endswith("*")
    name = text.removesuffix("*")
    if name.startswith('"'):
        return json.loads(name), is_prefix
    if "*" in name:
        raise ValueError(
            f"a * only works at the end of a name, so {text} is no pattern. "
            "Write a beginning such as orders*, or a permission for each full name"
        )
    return name, is_prefix
