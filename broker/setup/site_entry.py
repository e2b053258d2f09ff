"""Turns a site's entry of a set-up file into its two mirrors: one sends to the centre, and one receives from it.

The second is an ordinary incoming mirror that copies only topics and schemas. It has the connection of the first.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.client.sites import SITE_TOPICS
from millstream.broker.operations.mirror_settings import MERGE, NO_ACLS, is_of_connection
from millstream.broker.security.client_config import password_login
from millstream.broker.setup.description import Mirror, Setting, texts_of

# The name of the incoming mirror. It does not have the site's name, so a renamed site keeps its copies.
FROM_CENTRE = "from-centre"
_URL, _LOGIN = "schema.registry.url", "schema.registry.basic.auth.user.info"
# Besides those of the connection: the settings of the entry that both mirrors get, and that only the incoming one gets.
_OF_BOTH = (
    "bootstrap.servers",
    "request.timeout.ms",
    "fetch.backoff.ms",
    "mirror.failed.retry.max.backoff.ms",
    "mirror.metadata.refresh.interval.ms",
    "mirror.replication.throttled.rate",
)
_OF_INCOMING = (_URL, _LOGIN, "fetch.wait.max.ms")
_INCOMING_DEFAULTS = {
    "mirror.direction": "in",
    "topics.include": "",
    "topics.exclude": f"__.*,{SITE_TOPICS.pattern}",
    "groups.include": "",
    "acls.include": NO_ACLS,
    _URL: "",
    # A site's link is often metered, or down.
    "fetch.wait.max.ms": "5000",
    "mirror.failed.retry.max.backoff.ms": "30000",
}


def site_mirrors(entry: Mirror, receive: Setting | None) -> list[Mirror]:
    """The mirrors of an entry. `receive` has the topics that come from the centre."""
    texts = entry.texts
    if texts.get(MERGE) != "true" or (receive is None and not texts.get(_URL)):
        return [entry]
    incoming = {
        name: setting
        for name, setting in entry.settings.items()
        if is_of_connection(name) or name in (*_OF_BOTH, *_OF_INCOMING)
    }
    if receive is not None:
        incoming["topics.include"] = receive
    for name, text in _INCOMING_DEFAULTS.items():
        incoming.setdefault(name, Setting(entry.place, text))
    if _LOGIN not in incoming and (login := _registry_login(texts_of(incoming))):
        incoming[_LOGIN] = Setting(entry.place, login)
    outgoing = {name: setting for name, setting in entry.settings.items() if name not in _OF_INCOMING}
    if texts.get(_URL) == "":  # it says that the sent records have no schema
        outgoing[_URL] = entry.settings[_URL]
    return [Mirror(entry.place, entry.name, outgoing), Mirror(entry.place, FROM_CENTRE, incoming)]


def _registry_login(texts: Mapping[str, str]) -> str:
    """The login at the centre's brokers as USER:PASSWORD, or "". It is not sent without encryption."""
    is_encrypted = all(url.strip().startswith("https://") for url in texts[_URL].split(","))
    login = password_login(texts) if is_encrypted else None
    return "" if login is None else ":".join(login)
