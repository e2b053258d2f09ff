"""Configs and modes, of subjects, of contexts and of the whole registry.

These functions only read the state. They return records and a response. The settings of the default context have an
empty text as their subject.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.contracts import read_metadata, read_rules
from millstream.broker.extensions.schemas.deletion import check_writable, removals
from millstream.broker.extensions.schemas.registration import Outcome
from millstream.broker.extensions.schemas.state import DEFAULT_CONFIG, DEFAULT_MODE, RegistryState
from millstream.broker.schemas.errors import (
    RegistryError,
    invalid_compatibility,
    invalid_mode,
    invalid_subject,
    no_subject_compatibility,
    no_subject_mode,
    not_permitted,
    reference_exists,
    subject_not_found,
)
from millstream.broker.schemas.subjects import (
    GLOBAL_CONTEXT,
    context_of,
    is_valid,
    prefix_of,
    qualified,
    split,
)

LEVELS = (
    "NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"
)  # fmt: skip
MODES = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT", "FORWARD")
POLICIES = ("STRICT", "LENIENT")
# Nothing here acts on these, so they cannot be switched on. A config from another registry can have them.
_NOT_SERVED = ("validateRules", "aliasForDeks")


def _read_policy(value: Any) -> str | None:
    if not value:
        return None
    if str(value).upper() not in POLICIES:
        raise RegistryError(42203, f"Invalid compatibility policy. Valid values are {' and '.join(POLICIES)}")
    return str(value).upper()


_read_text = partial(msgspec.convert, type=str)
_read_flag = partial(msgspec.convert, type=bool, strict=False)
# The settings other than the compatibility level, each with the function that parses its value.
_OTHER_SETTINGS: Mapping[str, Callable[[Any], Any]] = {
    "alias": _read_text,
    "aliasForDeks": _read_text,
    "normalize": _read_flag,
    "validateFields": _read_flag,
    "validateNewSchemas": _read_flag,
    "validateRules": _read_flag,
    "compatibilityPolicy": _read_policy,
    "compatibilityGroup": _read_text,
    "defaultMetadata": read_metadata,
    "overrideMetadata": read_metadata,
    "defaultRuleSet": read_rules,
    "overrideRuleSet": read_rules,
}


def _has_defaults(subject: str) -> bool:
    return subject in ("", prefix_of(GLOBAL_CONTEXT))


def get_config(state: RegistryState, subject: str, *, default_to_global: bool) -> Mapping[str, Any]:
    if default_to_global:
        return state.config_for(subject)
    if subject not in state.configs and not _has_defaults(subject):
        raise no_subject_compatibility(subject)
    return {**DEFAULT_CONFIG, **state.configs.get(subject, {})}


def set_config(state: RegistryState, subject: str, request: Mapping[str, Any]) -> Outcome:
    """Change the config of a subject or context. A null removes a setting."""
    changes = _changes(request)
    for name in _NOT_SERVED:
        if changes.get(name) and changes[name] != state.config_for(subject).get(name):
            raise RegistryError(422, f"the setting {name} is not supported")
    if not is_valid(subject, for_settings=True):
        raise invalid_subject(subject)
    check_writable(state, subject)
    config = {**state.configs.get(subject, {}), **changes}
    config = {name: value for name, value in config.items() if value is not None}
    response = {"compatibility" if name == "compatibilityLevel" else name: value for name, value in config.items()}
    return Outcome(response, [records.settings_record("CONFIG", subject, config)])


def _changes(request: Mapping[str, Any]) -> dict[str, Any]:
    """The settings in a request, by the names that they have in a response.

    Clients write back configs that they have read, and newer ones add fields. So the level can have the name from a
    response, and unknown fields are only refused if the request has nothing else."""
    changes = {}
    if "compatibility" in request or request.get("compatibilityLevel"):
        level = request.get("compatibility")
        if level is None:
            level = request.get("compatibilityLevel") or None
        if level is not None and str(level).upper() not in LEVELS:
            raise invalid_compatibility()
        changes["compatibilityLevel"] = level and str(level).upper()
    for name, value in request.items():
        if name in _OTHER_SETTINGS:
            try:
                changes[name] = None if value is None else _OTHER_SETTINGS[name](value)
            except msgspec.ValidationError as error:
                raise RegistryError(400, f"{name}: {error}") from None
    if not changes and (unknown := [name for name, value in request.items() if value]):
        raise RegistryError(422, f"the setting {unknown[0]} is not supported")
    return changes


def delete_config(state: RegistryState, subject: str) -> Outcome:
    if subject not in state.configs and not _has_defaults(subject):
        raise subject_not_found(subject)
    check_writable(state, subject)
    former = {**DEFAULT_CONFIG, **state.configs.get(subject, {})}
    return Outcome(former, [records.settings_record("CONFIG", subject, None)])


def get_mode(state: RegistryState, subject: str, *, default_to_global: bool) -> Mapping[str, Any]:
    if default_to_global:
        return {"mode": state.mode_for(subject)}
    if subject not in state.modes and not _has_defaults(subject):
        raise no_subject_mode(subject)
    return {"mode": state.modes.get(subject, DEFAULT_MODE)}


def set_mode(state: RegistryState, subject: str, request: Mapping[str, Any], *, force: bool) -> Outcome:
    """Set the mode of a subject or context.

    A null or an empty request removes it. IMPORT lets clients choose ids. Without `force`, it needs an empty subject or
    context."""
    if not is_valid(subject, for_settings=True):
        raise invalid_subject(subject)
    requested = request.get("mode")
    mode = None if requested is None else str(requested).upper()
    if (request and "mode" not in request) or mode not in (None, *MODES):
        raise invalid_mode()
    if mode == "FORWARD" and subject != prefix_of(GLOBAL_CONTEXT):
        raise RegistryError(42204, "Forward mode only supported on global level")
    written = []
    if mode == "IMPORT" and state.mode_for(subject) != "IMPORT" and not force:
        schemas = [each for each in state.all_schemas() if _is_within(each.subject, subject)]
        if any(not each.deleted for each in schemas):
            raise not_permitted("Cannot import since found existing subjects")
        _check_unreferenced(state, subject)
        written = removals(state, schemas) if schemas else []
    return Outcome(
        {"mode": mode}, [*written, records.settings_record("MODE", subject, None if mode is None else {"mode": mode})]
    )


def delete_mode(state: RegistryState, subject: str, *, recursive: bool = False) -> Outcome:
    """Delete the mode of a subject or context. With `recursive`, also the modes of all subjects in a context."""
    if subject not in state.modes and not _has_defaults(subject) and not recursive:
        raise subject_not_found(subject)
    is_known = subject in state.modes or _has_defaults(subject)
    former = {"mode": state.modes.get(subject, DEFAULT_MODE) if is_known else None}
    within = [each for each in state.modes if recursive and each != subject and _is_within(each, subject)]
    return Outcome(former, [records.settings_record("MODE", each, None) for each in (subject, *within)])


def _check_unreferenced(state: RegistryState, scope: str) -> None:
    """Raises RegistryError 42206 if a schema outside of `scope` refers to one that is stored within it."""
    for schema in state.all_schemas():
        for reference in schema.references:
            subject = qualified(reference.subject, schema.subject)
            is_stored = reference.version in state.subjects.get(subject, ())
            if is_stored and _is_within(subject, scope) and not _is_within(schema.subject, scope):
                raise reference_exists(subject, reference.version)


def _is_within(subject: str, scope: str) -> bool:
    """Whether the subject belongs to `scope`, which is a subject, or a context without a subject."""
    if subject == scope or scope == prefix_of(GLOBAL_CONTEXT):
        return True
    return not split(scope)[1] and context_of(subject) == context_of(scope)
