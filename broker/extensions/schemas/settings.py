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
from millstream.broker.extensions.schemas.deletion import check_writable
from millstream.broker.extensions.schemas.errors import (
    RegistryError,
    invalid_compatibility,
    invalid_mode,
    invalid_subject,
    no_subject_compatibility,
    no_subject_mode,
    not_permitted,
    subject_not_found,
)
from millstream.broker.extensions.schemas.registration import Outcome
from millstream.broker.extensions.schemas.state import DEFAULT_CONFIG, DEFAULT_MODE, RegistryState
from millstream.broker.extensions.schemas.subjects import GLOBAL_CONTEXT, context_of, is_valid, prefix_of, split

LEVELS = (
    "NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"
)  # fmt: skip
MODES = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT", "FORWARD")
# The settings other than the compatibility level, each with the function that parses its value. Settings of Confluent's
# registry that are not listed here are refused.
_OTHER_SETTINGS: Mapping[str, Callable[[Any], Any]] = {
    "alias": partial(msgspec.convert, type=str),
    "normalize": partial(msgspec.convert, type=bool),
    "compatibilityGroup": partial(msgspec.convert, type=str),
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
    changes = {}
    for name, value in request.items():
        if name == "compatibility":
            if value is not None and str(value).upper() not in LEVELS:
                raise invalid_compatibility()
            changes["compatibilityLevel"] = value and str(value).upper()
        elif name in _OTHER_SETTINGS:
            try:
                changes[name] = None if value is None else _OTHER_SETTINGS[name](value)
            except msgspec.ValidationError as error:
                raise RegistryError(400, f"{name}: {error}") from None
        elif value:
            raise RegistryError(422, f"the setting {name} is not supported")
    if not is_valid(subject, for_settings=True):
        raise invalid_subject(subject)
    check_writable(state, subject)
    config = {**state.configs.get(subject, {}), **changes}
    config = {name: value for name, value in config.items() if value is not None}
    response = {"compatibility" if name == "compatibilityLevel" else name: value for name, value in config.items()}
    return Outcome(response, [records.settings_record("CONFIG", subject, config)])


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

    IMPORT lets clients choose ids. Without `force`, it needs an empty subject or context."""
    if not is_valid(subject, for_settings=True):
        raise invalid_subject(subject)
    requested = request.get("mode")
    mode = None if requested is None else str(requested).upper()
    if mode is not None and mode not in MODES:
        raise invalid_mode()
    if mode == "FORWARD" and subject != prefix_of(GLOBAL_CONTEXT):
        raise RegistryError(42204, "Forward mode only supported on global level")
    written = []
    if mode == "IMPORT" and state.mode_for(subject) != "IMPORT" and not force:
        schemas = [each for each in state.all_schemas() if _is_within(each.subject, subject)]
        if any(not each.deleted for each in schemas):
            raise not_permitted("Cannot import since found existing subjects")
        written = [records.removal_record(each) for each in schemas]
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


def _is_within(subject: str, scope: str) -> bool:
    """Whether the subject belongs to `scope`, which is a subject, or a context without a subject."""
    if subject == scope or scope == prefix_of(GLOBAL_CONTEXT):
        return True
    return not split(scope)[1] and context_of(subject) == context_of(scope)
