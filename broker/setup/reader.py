"""Reads a set-up file, and finds the mistakes that need no broker. docs/guides/setup-file.md describes the keys."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter
from itertools import product

from millstream.broker.client.acls import CONSUMER_OPERATIONS, PRODUCER_OPERATIONS, acls_for
from millstream.broker.client.quotas import ENTITY_TYPES, Entity, comparable
from millstream.broker.client.registry import LEVELS
from millstream.broker.client.schema_files import SCHEMA_TYPES, schema_request
from millstream.broker.config import ConfigError
from millstream.broker.operations.mirror_settings import DEFINITIONS, require_known
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.lines import Layout
from millstream.broker.security import (
    CLUSTER_NAME,
    SCRAM_MECHANISMS,
    Acl,
    AclEffect,
    Operation,
    PatternType,
    QuotaKey,
    Resource,
    host_problem,
    word_of,
)
from millstream.broker.security.client_config import names_file, portable_settings
from millstream.broker.setup.description import (
    AS_WRITTEN,
    Count,
    Group,
    Mirror,
    Place,
    Quota,
    RecordsFile,
    Setting,
    Setup,
    SetupError,
    Subject,
    Topic,
    User,
    schema_key,
    suggestion,
)
from millstream.broker.setup.likely_mistakes import check_acl, check_variables, refuse, with_checked_subjects
from millstream.broker.setup.site_entry import site_mirrors
from millstream.broker.setup.yaml_tree import Node, read_tree
from millstream.broker.text.amounts import plain_byte_rate, plain_duration
from millstream.broker.text.files import read_text_file
from millstream.broker.text.mirror_secrets import is_secret
from millstream.broker.text.topic_names import is_internal

PARTITIONS_MAX = 2**31 - 1
REPLICAS_MAX = 2**15 - 1
ACLS_MAX = 100_000
# The longest name that Kafka's records can hold.
NAME_BYTES_MAX = 2**15 - 1
DEFAULT_ENTITY = "<default>"
# Only a slip of a letter counts: the variables of other users end in _PASSWORD, too.
VARIABLE_SIMILARITY_MIN = 0.95

_TOPIC_KEYS = ("partitions", "replicas", "settings", "records")
_SCHEMA_KEYS = ("file", "schema", "type", "references")
_SECTIONS = ("topics", "groups", "schemas", "users", "acls", "quotas", "mirrors")
# The keys of a mirror that stand for one setting, like the options of `millstream mirrors create`.
_MIRROR_KEYS = {
    "to": "bootstrap.servers",
    "from": "bootstrap.servers",
    "merge": "mirror.merge",
    "topics": "topics.include",
    "prefix": "mirror.topic.prefix",
    "records": "mirror.start.records",
    "schema_registry": "schema.registry.url",
}
# The names that other tools use for our keys, in lower case and without punctuation. They feed "did you mean" hints.
_OTHER_NAMES = {
    "config": "settings",
    "configs": "settings",
    "configuration": "settings",
    "replicationfactor": "replicas",
    "messages": "records",
    "principal": "allow",
    "clientid": "client",
    "set": "settings",
    "source": "from",
    "target": "to",
}
_VARIABLE = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")
ACL_RESOURCES = {
    "topics": Resource.TOPIC,
    "groups": Resource.GROUP,
    "transactional_ids": Resource.TRANSACTIONAL_ID,
    "delegation_tokens": Resource.DELEGATION_TOKEN,
    "users": Resource.USER,
}
_ROLES = {"producer": PRODUCER_OPERATIONS, "consumer": CONSUMER_OPERATIONS}
_OPERATIONS = {word_of(each): each for each in Operation}
QUOTA_ENTITIES = dict(zip(("user", "client", "ip"), ENTITY_TYPES, strict=True))


def read_setup(
    path: str | os.PathLike[str], environment: Mapping[str, str] = os.environ, *, with_mirrors: bool = True
) -> Setup:
    """Read a set-up file and its schemas. `environment` has the passwords. Raises SetupError.

    Tests read it without its mirrors: the file can be that of production, and name the clusters of production."""
    return setup_of(read_tree(os.fspath(path)), environment, with_mirrors=with_mirrors)


def setup_of(root: Node, environment: Mapping[str, str], *, with_mirrors: bool = True) -> Setup:
    """As `read_setup`, for a file that is parsed already."""
    # Ignore keys that begin with x-. As in compose files, they only hold YAML anchors.
    own = {key: node for key, node in root.entries().items() if not key.startswith("x-")}
    given = Node(root.place, root.name, own).fields(_SECTIONS)
    sections = (given.get(key, Node(root.place, key, None)) for key in _SECTIONS)
    topics, groups, schemas, users, acls, quotas, mirrors = sections
    setup = Setup(
        topics={node.name: _topic(node) for node in _named(topics)},
        groups={node.name: _group(node) for node in _named(groups)},
        schemas=_subjects(schemas),
        users={node.name: _user(node, environment) for node in _named(users)},
        acls=_acls(acls),
        quotas=_quotas(quotas),
        mirrors=_mirrors(mirrors, environment) if with_mirrors else {},
        sections=frozenset(own),
    )
    return replace(setup, topics=with_checked_subjects(setup, schemas.entries()))


def _named(section: Node) -> Iterator[Node]:
    for node in section.entries().values():
        _name(node.key())
        yield node


def _name(node: Node) -> str:
    if not 0 < len(node.text().encode()) <= NAME_BYTES_MAX:
        raise node.mistake(f"a name must have 1 to {NAME_BYTES_MAX:,} bytes")
    check_variables(node)
    return node.text()


def _path(node: Node) -> str:
    """The path of the file that `node` names, resolved from the folder of the set-up file. The file must exist."""
    path = os.path.join(os.path.dirname(node.place.source), node.text())
    if not os.path.isfile(path):
        folder, name = os.path.split(path)
        try:
            hint = suggestion(name, os.listdir(folder or "."))
        except (OSError, ValueError):
            hint = ""
        raise node.mistake(f"{path} is not a file" if os.path.exists(path) else f"{path} does not exist{hint}")
    return path


# --- topics and groups ---------------------------------------------------------------------------------------------


def _topic(node: Node) -> Topic:
    given = _with_settings(node, _TOPIC_KEYS)
    partitions, replicas = (
        read_count(given[key].place, key, given[key].text()) if key in given else None
        for key in ("partitions", "replicas")
    )
    if "records" in given and is_internal(node.name):
        raise given["records"].mistake(f"{node.name} belongs to the broker, so it cannot have first records")
    records = _records(given["records"]) if "records" in given else None
    return Topic(node.place, node.name, partitions, replicas, _settings(given.get("settings")), records)


def read_count(place: Place, key: str, text: str) -> Count:
    """Parse `text` as a topic's partition count or replication factor. Raises SetupError.

    `key` is "partitions" or "replicas"."""
    highest = PARTITIONS_MAX if key == "partitions" else REPLICAS_MAX
    if not re.fullmatch("[0-9]{1,12}", text) or not 1 <= int(text) <= highest:
        raise SetupError(place, f"{key} must be a whole number from 1 to {highest}, not {text!r}")
    return Count(place, int(text))


def _group(node: Node) -> Group:
    return Group(node.place, node.name, _settings(_with_settings(node, ("settings",)).get("settings")))


def _with_settings(node: Node, keys: tuple[str, ...]) -> Mapping[str, Node]:
    """The fields of a topic, group or mirror. Raises SetupError with advice for common indentation mistakes."""
    has_setting = isinstance(node.value, dict) and any("." in key for key in node.value)
    if node.name in keys and (isinstance(node.value, str) or has_setting):
        raise node.mistake(f"{node.name} belongs to the entry above it: indent it further")
    for key, entry in node.entries().items():
        if "." in key and not key.startswith("replication."):
            raise entry.mistake(f"{key} is not a key of {node.name}; if it is a setting, put it below `settings:`")
    return node.fields(keys, _OTHER_NAMES)


def _settings(node: Node | None) -> dict[str, Setting]:
    return {entry.name: _setting(entry) for entry in _named(node)} if node else {}


def _setting(node: Node) -> Setting:
    """A list becomes Kafka's list with commas."""
    items = node.value if isinstance(node.value, list) else [node]
    for item in items:
        check_variables(item)
    return Setting(node.place, plain_duration(node.name, ",".join(item.text() for item in items)))


def _records(node: Node) -> RecordsFile:
    if not isinstance(node.value, dict):
        return RecordsFile(node.place, _path(node), is_as_written=node.style == AS_WRITTEN)
    given = node.fields(("file", "format", "layout", "key_separator", "partitioner"))
    if "file" not in given:
        raise node.mistake("records needs a `file`")
    kind = InputFormat(given["format"].word(list(InputFormat))) if "format" in given else InputFormat.VALUE
    layout = Layout(given["layout"].word(list(Layout))) if "layout" in given else None
    try:
        kind.check_layout(layout)
    except ValueError as error:
        raise given["layout"].mistake(str(error)) from None
    separator = given["key_separator"].text() if "key_separator" in given else None
    if separator == "":
        raise given["key_separator"].mistake("key_separator must not be empty")
    if separator is not None and kind is InputFormat.JSON:
        raise given["key_separator"].mistake("lines of the format json have their own keys: remove key_separator")
    partitioner = Partitioner(given["partitioner"].word(list(Partitioner))) if "partitioner" in given else None
    path, is_as_written = _path(given["file"]), given["file"].style == AS_WRITTEN
    return RecordsFile(node.place, path, kind, separator, is_as_written, partitioner, layout=layout)


# --- schemas -------------------------------------------------------------------------------------------------------


def _subjects(section: Node) -> dict[str, Subject]:
    subjects = {version.key: version for node in _named(section) for version in _versions(node, section)}
    needed = {
        key: [other for other in (subject.previous, *subject.references.values()) if other in subjects]
        for key, subject in subjects.items()
    }
    try:
        return {key: subjects[key] for key in TopologicalSorter(needed).static_order() if key is not None}
    except CycleError as error:
        names = error.args[1]
        raise SetupError(subjects[names[0]].place, f"the references form a circle: {', '.join(names)}") from None


def _versions(node: Node, section: Node) -> list[Subject]:
    """The schemas of one subject, from the oldest to the latest."""
    given = _schema_fields(node, (*_SCHEMA_KEYS, "compatibility", "earlier_versions"))
    versions: list[Subject] = []
    previous = None
    for number, earlier in enumerate(_earlier_versions(node), 1):
        version = _subject(replace(earlier, name=node.name), _schema_fields(earlier, _SCHEMA_KEYS), section)
        versions.append(replace(version, previous=previous, earlier_version=number))
        previous = versions[-1].key
    return [*versions, replace(_subject(node, given, section), previous=previous)]


def _earlier_versions(node: Node) -> list[Node]:
    if isinstance(node.value, dict) and "earlier_versions" in node.value:
        return node.value["earlier_versions"].items()
    return []


def _schema_fields(node: Node, keys: tuple[str, ...]) -> Mapping[str, Node]:
    return {"file": node} if isinstance(node.value, str) else node.fields(keys)


def _subject(node: Node, given: Mapping[str, Node], section: Node) -> Subject:
    if ("file" in given) == ("schema" in given):
        raise node.mistake(f"{node.name} needs a `file` with its schema, or its text as `schema`")
    source = given["file" if "file" in given else "schema"]
    path = _path(source) if "file" in given else "the schema"
    kind = given["type"].word(SCHEMA_TYPES) if "type" in given else None
    try:
        text = read_text_file(path).replace("\r\n", "\n") if "file" in given else source.text()
        request = schema_request(text, path, kind)
    except OSError as error:
        raise source.mistake(f"cannot read {path}: {error.strerror}") from None
    except ValueError as error:
        raise source.mistake(f"{path} {error}") from None
    if "schemaType" not in request:
        raise node.mistake(f"{node.name} needs a `type`: {', '.join(SCHEMA_TYPES)}")
    level = given["compatibility"].word(LEVELS).upper() if "compatibility" in given else None
    referred = _named(given["references"]) if "references" in given else ()
    references = {reference.name: _reference(reference, section) for reference in referred}
    if request.keys() & {"metadata", "ruleSet"} or (request.get("references") and not references):
        advice = "List its `references` here. Register metadata and rules with `millstream schemas create`"
        raise source.mistake(f"{path} has more than a schema. {advice}")
    return Subject(node.place, node.name, request["schemaType"], request["schema"], level, references)


def _reference(node: Node, section: Node) -> str:
    """A subject stands for its latest version. `version` is a place among the subject's `earlier_versions`."""
    if not isinstance(node.value, dict):
        return _name(node)
    given = node.fields(("subject", "version"))
    if len(given) < 2:
        raise node.mistake(f"{node.name} needs the name of a subject, or both `subject` and `version`")
    subject, version = _name(given["subject"]), given["version"].text()
    count = len(_earlier_versions(section.entries().get(subject, given["subject"])))
    if version not in map(str, range(1, count + 1)):
        raise given["version"].mistake(
            f"{version} is not among the {count} `earlier_versions` of {subject} in this file"
        )
    return schema_key(subject, int(version))


# --- mirrors -------------------------------------------------------------------------------------------------------


def _mirrors(section: Node, environment: Mapping[str, str]) -> dict[str, Mirror]:
    mirrors: dict[str, Mirror] = {}
    for node in _named(section):
        for mirror in _mirrors_of_entry(node, environment):
            if mirror.name in mirrors:
                raise node.mistake(
                    f"two entries declare the mirror {mirror.name}, which a site's `receive` or `schema_registry` "
                    "creates. For a second source, add an entry with `from` and another name"
                )
            mirrors[mirror.name] = mirror
    return mirrors


def _mirrors_of_entry(node: Node, environment: Mapping[str, str]) -> list[Mirror]:
    given = _with_settings(node, (*_MIRROR_KEYS, "receive", "command_config", "settings"))
    if ("to" in given) == ("from" in given):
        raise node.mistake("a mirror needs either `to` or `from`, with the address of the other cluster")
    for key, needed in (("merge", "to"), ("records", "from")):
        if key in given and needed not in given:
            raise given[key].mistake(f"{key} needs `{needed}`")
    own = {_MIRROR_KEYS[key]: _setting(each) for key, each in given.items() if key in _MIRROR_KEYS}
    own["mirror.direction"] = Setting(node.place, "out" if "to" in given else "in")
    if "merge" in given:
        own["mirror.merge"] = Setting(given["merge"].place, given["merge"].word(("true", "false")))
    if "receive" in given and ("merge" not in given or own["mirror.merge"].value != "true"):
        raise given["receive"].mistake("receive needs `to` and `merge: true`")
    settings = _client_settings(given["command_config"]) if "command_config" in given else {}
    for name, entry in given["settings"].entries().items() if "settings" in given else ():
        try:
            require_known(name)
        except ConfigError:  # as for a user, the key may be a part of a password
            raise entry.mistake(f"a mirror has no such setting{suggestion(name, DEFINITIONS)}") from None
        if name in own:
            raise entry.mistake(f"{name} follows from the keys of the mirror: remove it here")
        settings[name] = _mirror_setting(entry, environment)
    receive = _setting(given["receive"]) if "receive" in given else None
    return site_mirrors(Mirror(node.place, node.name, own | settings), receive)


def _mirror_setting(node: Node, environment: Mapping[str, str]) -> Setting:
    """The nodes read the file of a setting. A relative path is resolved here, if it leads to a file beside this one."""
    if is_secret(node.name):
        return Setting(node.place, _password(node, environment))
    setting = _setting(node)
    path = os.path.abspath(os.path.join(os.path.dirname(node.place.source), setting.value))
    return Setting(node.place, path) if names_file(node.name, setting.value) and os.path.exists(path) else setting


def _client_settings(node: Node) -> dict[str, Setting]:
    try:
        return {name: Setting(node.place, text) for name, text in portable_settings(_path(node)).items()}
    except SetupError:
        raise
    except ConfigError as error:
        raise node.mistake(str(error)) from None


# --- users, ACLs and quotas ----------------------------------------------------------------------------------------


def _user(node: Node, environment: Mapping[str, str]) -> User:
    """Read one user.

    Errors never quote a key, because a missing space or quotation mark can make a part of the password a key."""
    keys = ("password", "mechanisms")
    given = node.entries()
    for key, entry in given.items():
        if key not in keys:
            raise entry.mistake(f"a user has only the keys {' and '.join(keys)}{suggestion(key, keys)}")
    if "password" not in given:
        raise node.mistake("this user needs a `password`")
    mechanisms = list(SCRAM_MECHANISMS)
    if "mechanisms" in given:
        mechanisms = list(dict.fromkeys(each.word(SCRAM_MECHANISMS) for each in given["mechanisms"].one_or_more()))
    return User(node.place, node.name, _password(given["password"], environment), mechanisms)


def _password(node: Node, environment: Mapping[str, str]) -> str:
    text = node.text()
    if text and node.style == AS_WRITTEN:
        return text
    variable = _VARIABLE.fullmatch(text)
    if variable is None:
        # Refuse text that looks like a mistyped variable, which would otherwise silently become the password.
        if "${" in text or re.fullmatch(r"\$[A-Z_][A-Z0-9_]*", text):
            raise node.mistake("for a password from the environment, write only ${NAME}")
        if not text:
            raise node.mistake("the password is empty")
        return text
    name = variable[1]
    if not environment.get(name):
        similar = suggestion(name, environment, min_similarity=VARIABLE_SIMILARITY_MIN)
        problem = "is empty" if name in environment else f"is not set{similar}"
        raise node.mistake(f"the environment variable {name} {problem}")
    try:
        environment[name].encode()
    except UnicodeEncodeError:
        raise node.mistake(f"the environment variable {name} is not UTF-8 text") from None
    return environment[name]


def _acls(section: Node) -> dict[Acl, Place]:
    acls: dict[Acl, Place] = {}
    count = 0
    for entry in section.items():
        for acl in _acls_of_entry(entry):
            if (count := count + 1) > ACLS_MAX:
                raise entry.mistake(f"the file has more than {ACLS_MAX:,} ACLs")
            acls.setdefault(acl, entry.place)
    return acls


def _acls_of_entry(node: Node) -> Iterator[Acl]:
    given = node.fields(("allow", "deny", "operations", *ACL_RESOURCES, "cluster", "pattern", "hosts"), _OTHER_NAMES)
    if ("allow" in given) == ("deny" in given):
        raise node.mistake("an entry of acls needs either `allow` or `deny`, such as `allow: User:alice`")
    if "operations" not in given:
        raise node.mistake("an entry of acls needs `operations`, such as producer, consumer, read or all")
    effect = AclEffect.ALLOW if "allow" in given else AclEffect.DENY
    principals = [_principal(each) for each in given[word_of(effect)].one_or_more()]
    hosts = [_host(each) for each in given.get("hosts", Node(node.place, "hosts", "*")).one_or_more()]
    words = {each.word([*_ROLES, *_OPERATIONS]): None for each in given["operations"].one_or_more()}
    pattern = PatternType[given["pattern"].word(("literal", "prefixed")).upper() if "pattern" in given else "LITERAL"]
    for resource, name, named in _resources(node, given):
        operations = [_OPERATIONS[word] for word in words if word in _OPERATIONS]
        operations += [each for word in words if word in _ROLES for each in _ROLES[word].get(resource, ())]
        if not operations:
            raise named.mistake(f"a {' or '.join(words)} needs no permission for {named.name}: name the operations")
        for principal, host in product(principals, hosts):
            for acl in acls_for([(effect, principal.text(), host.text())], [(resource, name)], operations, pattern):
                check_acl(acl, principal, named, host)
                yield acl


def _resources(entry: Node, given: Mapping[str, Node]) -> list[tuple[Resource, str, Node]]:
    resources = [
        (resource, _name(each), each)
        for key, resource in ACL_RESOURCES.items()
        if key in given
        for each in given[key].one_or_more()
    ]
    if "cluster" in given and given["cluster"].word(("true", "false")) == "true":
        resources.append((Resource.CLUSTER, CLUSTER_NAME, given["cluster"]))
    if not resources:
        raise entry.mistake("an entry of acls needs topics, groups, transactional_ids or `cluster: true`")
    return resources


def _principal(node: Node) -> Node:
    if isinstance(node.value, dict):
        raise node.mistake("write a principal without a space after the colon, such as User:alice")
    text = _name(node)
    kind, separator, name = text.partition(":")
    if not kind or not name:
        raise node.mistake(f"{text} is not a principal; did you mean User:{(name if separator else text) or 'NAME'}?")
    return node


def _host(node: Node) -> Node:
    if problem := host_problem(_name(node)):
        raise node.mistake(problem)
    return node


def _quotas(section: Node) -> dict[Entity, Quota]:
    quotas: dict[Entity, Quota] = {}
    places: dict[Entity, Place] = {}
    for node in section.items():
        given = node.fields((*QUOTA_ENTITIES, *QuotaKey), _OTHER_NAMES)
        names = {kind: given[key] for key, kind in QUOTA_ENTITIES.items() if key in given}
        entity = _entity({kind: _name(each) for kind, each in names.items()})
        values = {key: _rate(entry) for key, entry in given.items() if key not in QUOTA_ENTITIES}
        if not entity or not values:
            raise node.mistake("an entry of quotas needs a user, client or ip, and a quota such as producer_byte_rate")
        if (first := places.setdefault(comparable(entity), node.place)) is not node.place:
            raise node.mistake(f"line {first.line} already has the quotas for these clients")
        quotas[entity] = Quota(node.place, entity, values)
        _check_entity(names)
    return quotas


def _entity(names: Mapping[str, str]) -> Entity:
    return frozenset((kind, None if name == DEFAULT_ENTITY else name) for kind, name in names.items())


def _check_entity(names: Mapping[str, Node]) -> None:
    """A name in the style of ACLs limits nobody."""
    for node in names.values():
        meant = node.text().removeprefix("User:" if node.name == "user" else "")
        if meant == "*":
            refuse(node, f"* is no wildcard in a quota: write {DEFAULT_ENTITY}")
        elif meant != node.text():
            refuse(node, f"a quota needs the name of a user; did you mean {meant}?")


def _rate(node: Node) -> float:
    text = plain_byte_rate(node.name, node.text())
    if not re.fullmatch(r"[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?", text) or not 0 < float(text) < math.inf:
        raise node.mistake(f"{node.name} must be a number above 0, such as 1000000 or for bytes 1MB, not {text!r}")
    return float(text)
