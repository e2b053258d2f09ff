"""A row is a request with the permissions that it needs. This module checks that the node agrees."""

import json
import re
from dataclasses import dataclass, field
from itertools import product
from typing import NamedTuple
from urllib.parse import urlencode

from millstream.broker.handlers import APIS, CONTROLLER_APIS
from millstream.broker.security import Operation, Resource
from millstream.protocol import ErrorCode, encode
from millstream.protocol.messages import REQUESTS
from support.permissions.grants import EVERYTHING
from support.permissions.messages import as_text, errors_in, text_of
from support.permissions.node import CLIENTS, CONSOLE
from support.permissions.scene import PREFIXES, Scene

# If permissions for several resources are enough, the error is that of the first one here.
DENIALS = {
    Resource.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    Resource.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    Resource.TRANSACTIONAL_ID: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    Resource.USER: ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED,
    Resource.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
}


class Exchange(NamedTuple):
    sent: str
    errors: set
    received: str


@dataclass
class Row:
    """`returns` and the values of `shows` are regular expressions, in which `$name` is a value of the scene."""

    target: object
    # The request is refused without any one of these permissions, and they are enough.
    needs: list
    fields: dict = field(default_factory=dict)
    # What the scene contains, see given.py.
    given: tuple = ()
    # Tells the rows of one target apart.
    case: str = ""
    # Whether the permitted request changes `Scene.state`.
    changes: bool = False
    # What only the response to the permitted request contains.
    returns: str = ""
    # Further permissions, each with what the response omits without it.
    shows: dict = field(default_factory=dict)
    # The error of the permitted request, if it cannot succeed on this node.
    fails: int = 0
    # The errors without a permission, where they are not the usual ones.
    denials: dict = field(default_factory=dict)
    # Whether the user may read the name of the topic elsewhere, so that a refusal can contain it.
    knows_topic: bool = False

    def scene(self, node):
        """Creating a topic takes longer than most requests, so a row gets one only if it can matter."""
        return Scene(node, self.given, has_topic=self.can_use_topic() or "topic" in repr(self))

    def as_html(self, scene, user):
        """The same response for a browser, if there is one."""
        return ""

    def __str__(self):
        return f"{getattr(self.target, 'name', self.target)} {self.case}".strip()


@dataclass
class Api(Row):
    """`target` is an API key. `since` and `until` limit the versions, of which the newest is sent."""

    listener: str = CLIENTS
    since: int = 0
    until: int = 99

    @property
    def versions(self):
        api = APIS.get(self.target) or CONTROLLER_APIS.get(self.target)
        return range(max(self.since, api.min_version), min(self.until, api.max_version) + 1) if api else range(1)

    def can_use_topic(self):
        names = " ".join(each.name for each in REQUESTS[self.target].__schema__.fields)
        return bool(self.given or re.search("topic|group|dirs", names))

    def denial(self, need):
        return next(code for resource, code in DENIALS.items() if any(each.resource is resource for each in need))

    def send(self, scene, user):
        version = self.versions[-1]
        request = scene.request(self.target, self.fields)
        response = scene.node.call(user, request, version, self.listener)
        return Exchange(as_text(encode(request, version)), errors_in(response), text_of(response))


@dataclass
class Route(Row):
    """`target` is a method and a path."""

    server: str = CONSOLE

    def denial(self, need):
        return 403

    def __str__(self):
        return f"{self.server} {super().__str__()}"

    def can_use_topic(self):
        return "$group" in repr(self)

    def send(self, scene, user):
        method, path = scene.resolve(self.target).split()
        fields = {name: scene.resolve(value) for name, value in self.fields.items()}
        body = (urlencode if self.server == CONSOLE else json.dumps)(fields) if fields else None
        status, text = scene.node.http(user, self.server, method, path, body)
        return Exchange(f"{path} {body}", {status} - {200, 204}, text)

    def as_html(self, scene, user):
        return scene.node.http(user, self.server, *scene.resolve(self.target).split(), accept="text/html")[1]


def check_missing_permissions(node, row):
    scene = row.scene(node)
    check_refusals(scene, row)
    scenes = _scenes(scene, row)
    for need, shown in row.shows.items():
        scene = next(scenes)
        user = scene.user(EVERYTHING, denied=need)
        received = _permitted(scene, row, user) + row.as_html(scene, user)
        assert not _find(scene, shown, received), f"disclosed without {set(need)}"


def check_least_permissions(scene, row):
    """The permissions of the row are enough. This also shows that a refusal has something to withhold."""
    scenes = _scenes(scene, row)
    if row.shows:
        scene = next(scenes)
        _permitted(scene, row, scene.user(frozenset().union(*row.needs)))
    for grants in set(map(frozenset, product(*row.needs, *row.shows))):
        scene = next(scenes)
        received = _permitted(scene, row, scene.user(grants))
        for shown in (row.returns, *row.shows.values()):
            assert _find(scene, shown, received), f"{shown} is missing with {grants}: {received}"


def check_refusals(scene, row):
    users = {need: scene.user(EVERYTHING, denied=need) for need in row.needs}
    resources = {frozenset(grant._replace(operation=Operation.ALL) for grant in need) for need in row.needs}
    outsiders = {denied: scene.user(EVERYTHING, denied) for denied in resources}
    before = scene.state()
    for need, user in users.items():
        sent, errors, received = row.send(scene, user)
        assert errors == row.denials.get(need, {row.denial(need)}), f"without {set(need)}: {received}"
        assert "secret" not in received or "secret" in sent, f"disclosed without {set(need)}"
        assert not (row.returns and _find(scene, row.returns, received)), f"disclosed without {set(need)}"
    for denied, user in outsiders.items() if scene.has_topic else ():
        _check_outsider(scene, row, denied, user)
    assert scene.state() == before, "a refused request has changed something"


def _check_outsider(scene, row, need, outsider):
    """A user without any permission for a resource learns neither its name and id, nor whether it exists."""
    key = next((key for key, prefix in PREFIXES.items() if any(each.prefix == prefix for each in need)), "topic")
    name, missing = scene.values[key], PREFIXES[key] + scene.tag[::-1]
    sent, _, received = row.send(scene, outsider)
    if name in sent:
        about_missing = row.send(scene.with_values({key: missing}), outsider).received
        assert received == about_missing.replace(missing, name), f"shows whether the {key} exists"
    for hidden in (name, as_text(scene.values["topic_id"])) if key == "topic" and not row.knows_topic else ():
        assert hidden in sent or hidden not in received, f"disclosed without {set(need)}"


def _scenes(scene, row):
    """A scene for each permitted request."""
    while True:
        yield scene
        if row.changes:
            scene = row.scene(scene.node)


def _permitted(scene, row, user):
    before = scene.state() if row.changes else None
    _, errors, received = row.send(scene, user)
    assert errors == {row.fails} - {0}, f"although permitted: {received}"
    assert not row.changes or scene.state() != before, "the state does not show this change"
    return received


def _find(scene, pattern, text):
    escaped = {name: re.escape(as_text(value)) for name, value in scene.values.items()}
    return re.search(scene.with_values(escaped).resolve(pattern), text)
