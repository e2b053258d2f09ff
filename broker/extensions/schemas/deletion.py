"""Deletes schemas, in two steps: a soft delete, after which deserializers still find the schema, and a permanent one.

These functions only read the state. They return records and a response.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.records import RegistryRecord, StoredSchema
from millstream.broker.extensions.schemas.registration import LATEST, Outcome, referring
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.schemas.errors import (
    context_not_empty,
    not_permitted,
    reference_exists,
    subject_not_found,
    subject_not_soft_deleted,
    subject_soft_deleted,
    version_not_found,
    version_not_soft_deleted,
    version_soft_deleted,
)
from millstream.broker.schemas.subjects import context_of, prefix_of


def check_writable(state: RegistryState, subject: str) -> None:
    """Raises RegistryError 42205 in read-only mode."""
    if state.mode_for(subject).startswith("READONLY"):
        context = prefix_of(context_of(subject))
        raise not_permitted(f"Subject {subject} in context {context} is in read-only mode")


def delete_subject(state: RegistryState, subject: str, *, permanent: bool) -> Outcome:
    """Delete all versions of a subject. The response has the versions that were deleted."""
    every = state.versions(subject, deleted=True)
    versions = every if permanent else state.versions(subject)
    if not every:
        raise subject_not_found(subject)
    if not versions:
        raise subject_soft_deleted(subject)
    check_writable(state, subject)
    for schema in versions:
        if any(each.subject != subject for each in referring(state, schema, deleted=permanent)):
            raise reference_exists(subject, schema.version)
        if permanent and not schema.deleted:
            raise subject_not_soft_deleted(subject)
    numbers = [schema.version for schema in versions]
    if not permanent:
        return Outcome(numbers, [records.settings_record("DELETE_SUBJECT", subject, {"version": numbers[-1]})])
    # Delete the newest version first, because it can refer to earlier ones.
    return Outcome(numbers, [*removals(state, versions[::-1]), *_without_settings(state, subject)])


def delete_version(state: RegistryState, subject: str, version: int, *, permanent: bool) -> Outcome:
    """Delete one version of a subject. The response is the number of the version."""
    if version == LATEST:
        schema = state.latest(subject)
    else:
        schema = state.subjects.get(subject, {}).get(version)
    if schema is None:
        raise version_not_found(version) if subject in state.subjects else subject_not_found(subject)
    if schema.deleted and not permanent:
        raise version_soft_deleted(subject, schema.version)
    check_writable(state, subject)
    if referring(state, schema, deleted=permanent):
        raise reference_exists(subject, schema.version)
    if not permanent:
        return Outcome(schema.version, [records.schema_record(replace(schema, deleted=True))])
    if not schema.deleted:
        raise version_not_soft_deleted(subject, schema.version)
    is_last = len(state.subjects[subject]) == 1
    settings = _without_settings(state, subject) if is_last else []
    return Outcome(schema.version, [*removals(state, [schema]), *settings])


def delete_context(state: RegistryState, context: str) -> Outcome:
    if any(context_of(subject) == context for subject in state.subjects):
        raise context_not_empty(prefix_of(context))
    return Outcome(None, [records.context_record(context, exists=False)])


def removals(state: RegistryState, schemas: Sequence[StoredSchema]) -> list[RegistryRecord]:
    """The records that delete `schemas` permanently.

    If one of the schemas has the highest id of its context, an extra record saves that id. Otherwise compaction could
    remove all traces of the id, and a new schema could get it again."""
    written = [records.removal_record(each) for each in schemas]
    if any(each.id == state.highest_ids[context_of(each.subject)] for each in schemas):
        written.insert(0, records.highest_ids_record(state.highest_ids))
    return written


def _without_settings(state: RegistryState, subject: str) -> list[RegistryRecord]:
    kinds = [kind for kind, values in (("MODE", state.modes), ("CONFIG", state.configs)) if subject in values]
    return [records.settings_record(kind, subject, None) for kind in kinds]
