"""Which schemas a site may not register itself.

A record carries only the id of its schema, and the centre looks that id up in its own registry. So a site's registry
must be a copy of the centre's. The registry, the mirror and the check of a set-up file all apply this rule.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.operations.mirror_settings import DEFINITIONS, MERGE, topic_matcher

SITE_SCHEMAS_ADVICE = (
    "Register schemas at the centre, and copy them to the site with `schema_registry: URL` in the mirror's entry of "
    "the set-up file. If the sent records have no schema, set the mirror's schema.registry.url to '', and name no "
    "subject after their topics"
)


def is_merging(settings: Mapping[str, str]) -> bool:
    return MERGE in settings and bool(DEFINITIONS[MERGE].parse(settings[MERGE]))


def may_reach_centre(settings: Mapping[str, str], subject: str) -> bool:
    """Whether a mirror with these settings may send records with a schema of this subject to a centre.

    An empty `schema.registry.url` says that its records have none. Only a subject that is named after a sent topic,
    such as `readings-value`, then contradicts that. Raises KafkaError if matching takes too long."""
    if not is_merging(settings):
        return False
    if "schema.registry.url" not in settings:
        return True
    words = subject.rpartition(":")[2].split("-")  # without its context
    return any(topic_matcher(settings)("-".join(words[:count])) for count in range(1, len(words)))


def why_refused(mirrors: Mapping[str, Mapping[str, str]], subject: str) -> str:
    """Why a cluster may give no schema of this subject an id, or "". `mirrors` has the settings of its mirrors."""
    for name, settings in mirrors.items():
        if may_reach_centre(settings, subject):
            return (
                f"the mirror {name} sends records to a centre, where an id of this registry means another schema. "
                f"{SITE_SCHEMAS_ADVICE}"
            )
    return ""
