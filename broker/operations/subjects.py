"""Registers schemas, deletes the subjects of a schema registry, and changes their settings."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryRefused, quoted
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import name_some

# Sends a method, a path and a body to a registry, like `RegistryClient.ask`.
Ask = Callable[[str, str, Any], Any]


class NoSuchSubject(ClientError):
    """The registry lacks the subject, or the version."""


class Registered(NamedTuple):
    version: int
    schema_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Registration(Plan):
    """`request` is the body for the registry, which refuses a schema that is not compatible. So nothing is lost."""

    ask: Ask
    subject: str
    request: Mapping[str, Any]

    def apply(self, client: Client, report: Report = SILENT) -> Result[Registered]:
        path = f"/subjects/{quoted(self.subject)}"
        answer = self.ask("POST", f"{path}/versions", self.request)
        # Older registries answer only with the id.
        stored = answer if "version" in answer else self.ask("POST", path, self.request)
        if stored is None:
            raise ClientError(f"the schema registry accepted the schema of {self.subject}, but does not show it")
        return Result(Registered(stored["version"], answer["id"]))


def plan_registration(ask: Ask, subject: str, request: Mapping[str, Any]) -> Registration:
    return Registration(
        title=f"Register a schema of {subject}, unless it has it", ask=ask, subject=subject, request=request
    )


class Deleted(NamedTuple):
    versions: list[int]
    is_permanent: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class SubjectDeletion(Plan):
    """Deletes one `version`, or all. `loses_ids` also holds in a registry that has no soft deletions.

    `versions` is None if they are unknown. `referrers` are the subjects because of which a registry refuses it."""

    ask: Ask
    subject: str
    version: int | None = None
    is_permanent: bool = False
    loses_ids: bool = False
    versions: Sequence[int] | None = None
    referrers: Sequence[str] = ()

    @property
    def consent(self) -> Consent:
        if self.loses_ids:
            return Consent.ACCEPTANCE
        return Consent.QUESTION if self.losses else Consent.NONE

    @property
    def phrase(self) -> str:
        return "delete schemas"

    @property
    def name(self) -> str:
        return self.subject

    def apply(self, client: Client, report: Report = SILENT) -> Result[Deleted]:
        """Raises NoSuchSubject."""
        subject = f"/subjects/{quoted(self.subject)}"
        path = f"{subject}/versions/{self.version}" if self.version else subject
        # A registry removes only what was deleted softly before. One without soft deletions has removed it already.
        deleted = self.ask("DELETE", path, None)
        if self.is_permanent:
            deleted = self.ask("DELETE", f"{path}?permanent=true", None) or deleted
        if deleted is None:
            raise NoSuchSubject(f"there is no subject {self.subject}")
        versions = [self.version] if self.version else deleted
        try:
            kept = self.ask("GET", f"{subject}/versions?deleted=true", None) or ()
        except ClientError as error:
            raise ClientError(f"the deletion was accepted, but whether it is permanent is not known: {error}") from None
        is_kept = not set(versions).isdisjoint(kept)
        if self.is_permanent and is_kept:
            raise ClientError(f"the schema registry has deleted the schemas of {self.subject}, but not permanently")
        return Result(Deleted(versions, not is_kept))


def plan_deletion(
    ask: Ask, subject: str, version: int | None = None, *, is_permanent: bool = False, keeps_ids: bool = True
) -> SubjectDeletion:
    """`keeps_ids` is false for a registry that may have no soft deletions. A user need not be allowed to read it."""
    path, loses_ids = f"/subjects/{quoted(subject)}/versions", is_permanent or not keeps_ids
    versions: list[int] | None = None
    referrers: set[str] = set()
    with suppress(RegistryRefused):
        stored = ask("GET", f"{path}?deleted=true" if is_permanent else path, None) or ()
        versions = [number for number in stored if version in (None, number)]
        for number in versions:
            for schema_id in ask("GET", f"{path}/{number}/referencedby", None) or ():
                referrers.update(use["subject"] for use in ask("GET", f"/schemas/ids/{schema_id}/versions", None) or ())
    others = sorted(referrers - {subject})
    losses = []
    if versions:
        losses.append(f"It loses {count_text(len(versions), 'version')}: {name_some([*map(str, versions)])}.")
    if versions != []:
        losses.append(
            "Producers that look up their schema fail. The next schema is not checked against these versions, so "
            "consumers may be unable to read its messages."
        )
    if loses_ids:
        losses.append(f"Records that were written with these schemas of {subject} may become unreadable.")
    notes = ["Stored messages stay readable."] if losses and not loses_ids else []
    if others:
        notes.append(f"Other subjects refer to {subject}: first delete {name_some(others)}.")
    return SubjectDeletion(
        title=f"Delete version {version} of {subject}" if version else f"Delete the subject {subject}",
        losses=losses,
        notes=notes,
        ask=ask,
        subject=subject,
        version=version,
        is_permanent=is_permanent,
        loses_ids=loses_ids,
        versions=versions,
        referrers=others,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryChange(Plan):
    """`setting` is "compatibility" or "mode". Without a `subject`, it is that of the whole registry."""

    ask: Ask
    subject: str | None
    setting: str
    value: str

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        path = "/config" if self.setting == "compatibility" else "/mode"
        self.ask("PUT", f"{path}/{quoted(self.subject)}" if self.subject else path, {self.setting: self.value})
        return Result(None)


def plan_change(ask: Ask, subject: str | None, setting: str, value: str) -> RegistryChange:
    title = f"Set the {setting} of {subject or 'the registry'} to {value}"
    return RegistryChange(title=title, ask=ask, subject=subject, setting=setting, value=value)
