"""Returns the registry of a test's cluster to the schemas of its set-up file. This module only reads the state.

Clients cache ids, so every id must keep its meaning. A soft delete would ensure that, but the subject's next schema
would then not be version 1. So a schema moves to the subject `RETIRED` of its context instead. There it is
soft-deleted, and its version is its id.

A schema gets a new GUID if the reset removes a schema that it refers to.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.records import Reference, RegistryRecord, StoredSchema
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.schemas.subjects import context_of, prefix_of, qualified, split

RETIRED = "_before-reset"


def decide_reset(state: RegistryState, *, kept: Collection[str], levels: Mapping[str, str]) -> list[RegistryRecord]:
    """The records that leave only version 1 of the subjects `kept`, and no settings but these compatibility levels."""
    leaving = {
        (each.subject, each.version): each
        for each in state.all_schemas()
        if split(each.subject)[1] != RETIRED and not (each.subject in kept and each.version == 1)
    }
    # A schema that an earlier reset has retired may refer to one that leaves now.
    referrers = [
        other for each in leaving.values() for other in state.referrers(each) if split(other.subject)[1] == RETIRED
    ]
    retired = [_retired(each, leaving) for each in (*leaving.values(), *referrers)]
    return [
        *map(records.removal_record, leaving.values()),
        *(
            records.schema_record(each)
            for each in retired
            if each not in state.with_id(context_of(each.subject), each.id)
        ),
        *(records.settings_record("MODE", subject, None) for subject in state.modes),
        *(
            records.settings_record("CONFIG", subject, None)
            for subject, config in state.configs.items()
            if config != {"compatibilityLevel": levels.get(subject)}
        ),
    ]


def _retired(schema: StoredSchema, leaving: Mapping[tuple[str, int], StoredSchema]) -> StoredSchema:
    """The schema at its new place. Its references follow the schemas that move, too."""

    def moved(reference: Reference) -> Reference:
        referred = leaving.get((qualified(reference.subject, schema.subject), reference.version))
        return reference if referred is None else Reference(reference.name, _subject_for(referred), referred.id)

    if (references := tuple(map(moved, schema.references))) != schema.references:
        # With its former digest, the id could go to the same text with references to other schemas.
        schema = records.with_text(replace(schema, references=references), schema.text)
    return replace(schema, subject=_subject_for(schema), version=schema.id, deleted=True)


def _subject_for(schema: StoredSchema) -> str:
    return prefix_of(context_of(schema.subject)) + RETIRED
