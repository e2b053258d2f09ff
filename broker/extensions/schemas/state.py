"""The state of the registry: what the records of `_schemas` say. Only `replay` changes it."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from millstream.broker.coordination import Decision, TimerKey, TransactionalProducer
from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.records import RegistryRecord, StoredSchema
from millstream.broker.extensions.schemas.word_index import WordIndex
from millstream.broker.schemas.subjects import (
    DEFAULT_CONTEXT,
    GLOBAL_CONTEXT,
    context_of,
    prefix_of,
    qualified,
)
from millstream.protocol.records import ControlType

logger = logging.getLogger(__name__)

DEFAULT_CONFIG: Mapping[str, Any] = {"compatibilityLevel": "BACKWARD"}
INHERITED = ("normalize", "compatibilityGroup")
DEFAULT_MODE = "READWRITE"


class RegistryState:
    """The subjects, schemas and settings of the registry, in memory. Implements `coordination.Shard`."""

    def __init__(self) -> None:
        # By subject and version, in the order of the versions. Includes schemas that are soft-deleted.
        self.subjects: dict[str, dict[int, StoredSchema]] = {}
        # The settings by subject. Those of the default context have the key "".
        self.configs: dict[str, Mapping[str, Any]] = {}
        self.modes: dict[str, str] = {}
        self.contexts: set[str] = set()
        # The highest id that was ever used in each context.
        self.highest_ids: dict[str, int] = {}
        # Two indexes. `_by_id` maps (context, id) to each (subject, version) that has the id. `_ids` maps (context,
        # digest of a schema) to the id.
        self._by_id: dict[tuple[str, int], dict[tuple[str, int], None]] = {}
        self._ids: dict[tuple[str, bytes], int] = {}
        # Maps a (subject, version) to each one that refers to it.
        self._referrers: dict[tuple[str, int], dict[tuple[str, int], None]] = {}
        self._words = WordIndex()
        # The revision at which each subject was added to `subjects`.
        self._added_at: dict[str, int] = {}
        # Increases with each replayed record, and so shows whether a snapshot is out of date.
        self.revision = 0
        self._snapshot: RegistryState | None = None

    def snapshot(self) -> RegistryState:
        """A copy of the state that a worker thread can read while this state changes."""
        if self._snapshot is None or self._snapshot.revision != self.revision:
            copy = RegistryState()
            copy.subjects = {subject: dict(versions) for subject, versions in self.subjects.items()}
            copy.configs, copy.modes, copy.contexts = dict(self.configs), dict(self.modes), set(self.contexts)
            copy.highest_ids, copy._ids = dict(self.highest_ids), dict(self._ids)
            copy._by_id = {key: dict(versions) for key, versions in self._by_id.items()}
            copy._referrers = {key: dict(versions) for key, versions in self._referrers.items()}
            copy._words, copy._added_at = self._words.copy(), dict(self._added_at)
            copy.revision = self.revision
            self._snapshot = copy
        return self._snapshot

    # --- reading ---------------------------------------------------------------------------------------------------

    def versions(self, subject: str, *, deleted: bool = False) -> list[StoredSchema]:
        """All versions in ascending order. `deleted` includes those that are soft-deleted."""
        return [each for each in self.subjects.get(subject, {}).values() if deleted or not each.deleted]

    def latest(self, subject: str) -> StoredSchema | None:
        return next(reversed(self.versions(subject)), None)

    def in_any_context(self, subject: str) -> list[str]:
        """The full names under which a subject is searched: its own, and if it has no context, one for each context."""
        others = sorted(self.contexts) if context_of(subject) == DEFAULT_CONTEXT else []
        return [subject, *[prefix_of(context) + subject for context in others]]

    def with_id(self, context: str, schema_id: int) -> list[StoredSchema]:
        """All subject versions that have `schema_id` in this context, including soft-deleted ones."""
        return [self.subjects[subject][version] for subject, version in self._by_id.get((context, schema_id), ())]

    def referrers(self, schema: StoredSchema) -> list[StoredSchema]:
        """All subject versions that refer to this one, including soft-deleted ones."""
        found = self._referrers.get((schema.subject, schema.version), ())
        return [self.subjects[subject][version] for subject, version in found]

    def id_of(self, context: str, digest: bytes) -> int | None:
        found = self._ids.get((context, digest))
        return found if found is not None and (context, found) in self._by_id else None

    def all_schemas(self) -> Iterator[StoredSchema]:
        return (schema for versions in self.subjects.values() for schema in versions.values())

    def with_words(self, words: Iterable[str]) -> Iterable[StoredSchema]:
        """At least the schemas whose texts have all these words, in the order of `all_schemas`."""
        if (keys := self._words.find(words)) is None:
            return self.all_schemas()
        found = [each for key in keys for each in self.with_id(*key)]
        return sorted(found, key=lambda each: (self._added_at[each.subject], each.version))

    def config_for(self, subject: str) -> Mapping[str, Any]:
        """The settings that apply to a subject: its own, or else those of its context, or else the global ones.

        As in Confluent's registry, a subject with any setting of its own does not inherit the compatibility level. It
        inherits only the settings in `INHERITED`, from the default context."""
        found = [self.configs[scope] for scope in _scopes(subject) if scope in self.configs]
        if subject not in self.configs:
            return {**DEFAULT_CONFIG, **(found[-1] if found else {})}
        inherited = {name: value for name, value in self.configs.get("", {}).items() if name in INHERITED}
        return {**DEFAULT_CONFIG, **inherited, **self.configs[subject]}

    def mode_for(self, subject: str) -> str:
        modes = [self.modes[scope] for scope in _scopes(subject) if scope in self.modes]
        return modes[-1] if modes else DEFAULT_MODE

    # --- coordination.Shard ----------------------------------------------------------------------------------------

    def encode(self, record: RegistryRecord) -> tuple[bytes, bytes | None]:
        return records.encode(record)

    def decode(self, key: bytes, value: bytes | None) -> RegistryRecord | None:
        return records.decode(key, value)

    def base_key(self, key: bytes) -> bytes | None:
        """A key that no record has, so that all are replayed: the id of a deleted schema must not be used again."""
        return b""

    def replay(self, record: RegistryRecord, offset: int, producer: TransactionalProducer) -> None:
        self.revision += 1
        try:
            self._replay(record.kind, record.key, record.value)
        except (KeyError, TypeError, ValueError) as error:
            logger.error(
                "ignoring the record at offset %d of _schemas: it is damaged (%r). "
                "If a schema or a setting is missing, register or set it again",
                offset,
                error,
            )

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        """Does nothing: a registry does not write in transactions."""

    def loaded(self, decision: Decision[RegistryRecord]) -> None:
        """Does nothing: there are no timers."""

    def expire(self, key: TimerKey, decision: Decision[RegistryRecord]) -> None:
        raise AssertionError("the registry has no timers")

    # --- replaying -------------------------------------------------------------------------------------------------

    def _replay(self, kind: str, key: Mapping[str, Any], value: Mapping[str, Any] | None) -> None:
        subject = key.get("subject") or ""
        if kind == "SCHEMA":
            self._replay_schema(subject, int(key["version"]), value)
        elif kind == "CONFIG":
            _set(self.configs, subject, value and {name: each for name, each in value.items() if name != "subject"})
        elif kind == "MODE":
            _set(self.modes, subject, value and value.get("mode"))
        elif kind == "CONTEXT":
            (self.contexts.discard if value is None else self.contexts.add)(key["context"])
        elif kind == "DELETE_SUBJECT" and value is not None:
            for schema in self.versions(subject):
                if schema.version <= value["version"]:
                    self._put(replace(schema, deleted=True))
        elif kind == "CLEAR_SUBJECT" and value is not None:
            for schema in tuple(self.all_schemas()):
                if schema.deleted and subject in (schema.subject, prefix_of(context_of(schema.subject))):
                    self._remove(schema)
        elif kind == "NOOP" and value is not None:
            for context, highest in value.get("maxIds", {}).items():
                self.highest_ids[context] = max(highest, self.highest_ids.get(context, 0))

    def _replay_schema(self, subject: str, version: int, value: Mapping[str, Any] | None) -> None:
        former = self.subjects.get(subject, {}).get(version)
        if value is None:
            if former is not None:
                self._remove(former)
            return
        schema = records.read_schema(value)
        others = self.with_id(context_of(subject), schema.id)
        if others and others[0].text != schema.text:
            # As in Confluent's registry, an id keeps its first schema, because producers may have written data with it.
            logger.error(
                "ignoring version %d of %s in _schemas: its id %d belongs to another schema. "
                "Register the schema again, which gives it a new id",
                version,
                subject,
                schema.id,
            )
            return
        if former is not None:
            self._remove(former)
        self._put(schema)

    def _put(self, schema: StoredSchema) -> None:
        context = context_of(schema.subject)
        versions = self.subjects.setdefault(schema.subject, {})
        self._added_at.setdefault(schema.subject, self.revision)
        is_last = not versions or schema.version >= next(reversed(versions))
        versions[schema.version] = schema
        if not is_last:
            self.subjects[schema.subject] = dict(sorted(versions.items()))
        if (key := (context, schema.id)) not in self._by_id:
            self._words.add(key, schema.text)
        self._by_id.setdefault(key, {})[schema.subject, schema.version] = None
        self._ids[context, schema.digest] = schema.id
        for referred in _referred_by(schema):
            self._referrers.setdefault(referred, {})[schema.subject, schema.version] = None
        self.highest_ids[context] = max(schema.id, self.highest_ids.get(context, 0))

    def _remove(self, schema: StoredSchema) -> None:
        context = context_of(schema.subject)
        versions = self.subjects[schema.subject]
        del versions[schema.version]
        if not versions:
            del self.subjects[schema.subject], self._added_at[schema.subject]
        same = self._by_id[context, schema.id]
        del same[schema.subject, schema.version]
        if not same:
            del self._by_id[context, schema.id]
            self._words.remove((context, schema.id), schema.text)
            self._ids.pop((context, schema.digest), None)
        for referred in _referred_by(schema):
            del self._referrers[referred][schema.subject, schema.version]
            if not self._referrers[referred]:
                del self._referrers[referred]


def _referred_by(schema: StoredSchema) -> set[tuple[str, int]]:
    return {(qualified(reference.subject, schema.subject), reference.version) for reference in schema.references}


def _scopes(subject: str) -> list[str]:
    """The keys under which settings for a subject can be stored: the global one, its context's, and its own."""
    return list(dict.fromkeys([prefix_of(GLOBAL_CONTEXT), prefix_of(context_of(subject)), subject]))


def _set(values: dict[str, Any], key: str, value: Any) -> None:
    if value is None:
        values.pop(key, None)
    else:
        values[key] = value
