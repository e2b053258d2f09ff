"""Names in a set-up file that are valid, but probably not what their author meant.

The checks raise SetupError, unless the name has the tag `!as-written`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from difflib import get_close_matches

from millstream.broker.operations.acl_mistakes import host_mistake, name_mistake, principal_mistake
from millstream.broker.security import Acl, AclEffect
from millstream.broker.setup.description import AS_WRITTEN, Setup, SetupError, Topic
from millstream.broker.setup.yaml_tree import Node
from millstream.broker.text.printing import with_full_stop

# The subjects of a file that are compared with the names of its topics, and how similar a misspelled name is.
COMPARED_SUBJECTS_MAX, SIMILARITY_MIN = 100, 0.88

# ${NAME}, Kubernetes' $(NAME), or $NAME as a whole name. $Default and $SYS-bridge do not match.
_VARIABLE = re.compile(r"\$[{(][^$})]*[})]|^(User:)?\$[A-Z_][A-Z0-9_]+$")
_NO_VARIABLES = "only a password can come from an environment variable: write this name or value itself"


def refuse(node: Node, mistake: str | None) -> None:
    if mistake and node.style != AS_WRITTEN:
        raise _error(node, mistake)


def looks_like_variable(text: str) -> bool:
    return _VARIABLE.search(text) is not None


def check_variables(node: Node) -> None:
    if looks_like_variable(node.text()):
        refuse(node, _NO_VARIABLES)


def check_acl(acl: Acl, principal: Node, name: Node, host: Node) -> None:
    """The nodes are those from which `acl` was made."""
    if acl.effect is AclEffect.DENY:  # it would seem to protect each item of the list
        refuse(principal, _principal_doubt(principal))
        refuse(name, _name_doubt(name))
    refuse(principal, principal_mistake(acl.principal, acl.effect))
    refuse(name, name_mistake(acl.resource, acl.pattern, acl.name, acl.effect))
    refuse(host, host_mistake(acl.host))


def with_checked_subjects(setup: Setup, nodes: Mapping[str, Node]) -> dict[str, Topic]:
    """The topics. Seed data is refused if a subject nearly has the name with which it would encode that data."""
    checked = dict(setup.topics)
    topics = {f"{name}-{side}": topic for name, topic in setup.topics.items() for side in ("key", "value")}
    missing = {name.lower(): name for name, topic in topics.items() if topic.records and name not in nodes}
    used = {*topics, *(name for each in setup.schemas.values() for name in each.references.values())}
    for name in [each for each in nodes if each not in used][:COMPARED_SUBJECTS_MAX]:
        full_name = f"{name}-value" if name in setup.topics else name
        for similar in get_close_matches(full_name.lower(), missing, 1, SIMILARITY_MIN):
            node, topic = nodes[name].key(), topics[missing[similar]]
            if node.style != AS_WRITTEN and topic.records is not None:
                mistake = f"no seed data is encoded with the subject {name}; did you mean {missing[similar]}?"
                checked[topic.name] = replace(topic, records=replace(topic.records, refusal=_error(node, mistake)))
    return checked


def _error(node: Node, mistake: str) -> SetupError:
    return node.mistake(f"{with_full_stop(mistake)} If you mean it, put {AS_WRITTEN} before it")


def _principal_doubt(node: Node) -> str | None:
    text = node.text()
    if not node.style and "," in text and "=" not in text:
        return "write several principals in brackets, as [User:alice, User:bob]"
    return None


def _name_doubt(node: Node) -> str | None:
    name = node.text()
    if not node.style and "," in name:
        return f"write several names in brackets, as [{name}]"
    return None
