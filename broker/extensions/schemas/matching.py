"""Finds the stored schema that a request means, however the request spells it.

These functions only read the state. The type of the schema decides what is the same: see `SchemaModel.likeness`.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from millstream.broker.extensions.schemas.contracts import merge_metadata, merge_rules, version_property, with_version
from millstream.broker.extensions.schemas.records import StoredSchema, with_text
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.stored_schemas import likeness, may_be_same, parse
from millstream.broker.schemas.errors import RegistryError
from millstream.broker.schemas.json_text import NAMES_SEARCHED_MAX
from millstream.broker.schemas.parsing import ParsedSchema, supported_types
from millstream.broker.schemas.subjects import context_of


def find_version(
    state: RegistryState, requested: StoredSchema, versions: Sequence[StoredSchema], *, normalize: bool
) -> StoredSchema | None:
    """The one of `versions` that has this schema. Of several, the one whose spelling is closest, then the newest.

    Raises RegistryError 42201."""
    if not versions or not requested.text.strip():
        return None
    by_digest = {each.digest: each for each in versions}
    as_sent = by_digest.get(with_text(requested, requested.text).digest)
    if (as_sent is not None and not normalize) or requested.type not in supported_types():
        return as_sent
    parsed = parse(state, requested, normalize=normalize)
    for digest in _digests(with_sorted_references(requested) if normalize else requested, parsed):
        if digest in by_digest:
            return by_digest[digest]
    fitting = [
        each for each in versions if may_be_same(state, parsed, each) and _fits(requested, each, normalize=normalize)
    ]
    return _closest(state, requested, parsed, fitting, normalize=normalize) or as_sent


def find_in_context(
    state: RegistryState, schema: StoredSchema, parsed: ParsedSchema, *, normalize: bool
) -> StoredSchema | None:
    """A schema of any subject in the context whose id and text the new version `schema` must share.

    Its text can be in another layout, for example if it was imported."""
    context = context_of(schema.subject)
    for digest in _digests(schema, parsed):
        if (known := state.id_of(context, digest)) is not None:
            return state.with_id(context, known)[0]
    if parsed.content is None:
        return None
    names = parsed.content.names[::-1][:NAMES_SEARCHED_MAX]  # versions differ most at their end
    others = [each for each in state.with_words(names) if each.type == parsed.type]
    for name in names:
        others = [each for each in others if name in each.text]
    by_id = {each.id: each for each in others if context_of(each.subject) == context}
    same = [each for each in by_id.values() if can_share_id(state, schema, parsed, each)]
    return _closest(state, schema, parsed, same, normalize=normalize)


def can_share_id(state: RegistryState, schema: StoredSchema, parsed: ParsedSchema, stored: StoredSchema) -> bool:
    """Whether `stored` is `schema` in another layout, with the same references, metadata and rules."""
    if _has_same_additions(schema, stored) and may_be_same(state, parsed, stored):
        with suppress(RegistryError, ValueError, RecursionError):
            return parsed.model.is_layout_of(parse(state, stored).model)
    return False


def with_sorted_references(schema: StoredSchema) -> StoredSchema:
    return replace(schema, references=tuple(sorted(set(schema.references))))


def _digests(schema: StoredSchema, parsed: ParsedSchema) -> list[bytes]:
    spellings = (parsed.text,) if parsed.content is None else parsed.content.spellings
    return [with_text(schema, text).digest for text in spellings]


def _closest(
    state: RegistryState,
    requested: StoredSchema,
    parsed: ParsedSchema,
    candidates: Sequence[StoredSchema],
    *,
    normalize: bool,
) -> StoredSchema | None:
    ranks = [
        (found, _has_same_additions(requested, each), index)
        for index, each in enumerate(candidates)
        if (found := likeness(state, parsed, each, normalize=normalize))
    ]
    return candidates[max(ranks)[-1]] if ranks else None


def _has_same_additions(one: StoredSchema, other: StoredSchema) -> bool:
    return (one.references, one.metadata, one.rule_set) == (other.references, other.metadata, other.rule_set)


def _fits(requested: StoredSchema, stored: StoredSchema, *, normalize: bool) -> bool:
    """Whether two schemas have the same references, metadata and rules. Their texts are not compared.

    `requested` may leave out the references, and either schema may lack the property `confluent:version`."""
    metadata, number = requested.metadata, str(stored.version)
    if version_property(metadata) is None and version_property(stored.metadata) is not None:
        metadata = with_version(metadata, stored.version)
    has_number = version_property(metadata) == number and version_property(stored.metadata) is None
    former = with_version(stored.metadata, stored.version) if has_number else stored.metadata
    has_references = requested.references in (stored.references, ())
    return (
        (has_references or (normalize and set(requested.references) == set(stored.references)))
        and merge_metadata(metadata) == merge_metadata(former)
        and merge_rules(requested.rule_set) == merge_rules(stored.rule_set)
    )
