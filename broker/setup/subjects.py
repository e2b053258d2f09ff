"""The plan for schemas. A schema counts as registered if any version of its subject has it."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Any

from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient, RegistryRefused, quoted
from millstream.broker.client.schema_checks import find_conflict
from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.parsing import Encoders
from millstream.broker.schemas.errors import RegistryError
from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.parsing import check_text, supported_types
from millstream.broker.schemas.refusals import explained
from millstream.broker.schemas.subjects import context_of
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.registry_lookups import asking, result_of
from millstream.broker.schemas.values.schemas import ValueSchema, find_references
from millstream.broker.setup.description import RecordsFile, SetupError, Subject, suggestion
from millstream.broker.setup.plan import Change, SetupPlan

# The placeholder id with which records are encoded for checking while their schema is not registered yet.
NO_ID = 0
REASON_CHARACTERS_MAX = 500
# The prefixes of the registry's error codes that mean an incompatible (409) or invalid (422) schema.
_REFUSALS = ("409", "422")
_OUT_OF_ORDER = "the registry has a later version already, and this one would become the latest"


class Subjects:
    """The schemas of a set-up, and the registry that they belong in."""

    def __init__(self, subjects: Mapping[str, Subject], registry: RegistryClient | None) -> None:
        """Raises SetupError if there are schemas, but no registry."""
        if subjects and registry is None:
            raise SetupError(
                next(iter(subjects.values())).place,
                "schemas need a schema registry: start the cluster with schema.registry.enable=true",
            )
        self._subjects = subjects
        self._registry = registry or EmptyRegistry()
        # The id and version of each schema of the file that is registered, by its key.
        self._registered: dict[str, Mapping[str, Any]] = {}
        # The subjects that had no version when their first step was planned.
        self._new: set[str] = set()

    def plan(self, plan: SetupPlan) -> None:
        out_of_order = self._out_of_order()
        for subject in self._subjects.values():
            is_level_new = self._plan_level(plan, subject)
            if self._find(subject):
                continue
            if subject.key in out_of_order:
                plan.conflicts.append(f"{subject.place}: {subject.key} is not registered: {_OUT_OF_ORDER}")
                continue
            self._check_text(subject)
            is_new = self._latest(subject.name) is None
            if is_new:
                self._new.add(subject.name)
            # Skip the compatibility check if the plan changes an existing subject's level, or a referenced schema is
            # not registered yet. The registry could not answer correctly.
            if (request := self._request(subject)) is not None and (is_new or not is_level_new):
                self._check_compatibility(subject, request)
            if is_new and subject.previous is None:
                change = Change("create", "schema", subject.name, subject.type.lower())
            elif subject.earlier_version is None:
                change = Change("alter", "schema", subject.name, "new version")
            else:
                change = Change("alter", "schema", subject.name, f"earlier version {subject.earlier_version}")
            plan.add(change, partial(self._register, subject))

    def _out_of_order(self) -> set[str]:
        """The keys of the missing earlier versions that would become the latest. Raises SetupError if one is needed."""
        if all(subject.earlier_version is None for subject in self._subjects.values()):
            return set()
        registered = [subject for subject in self._subjects.values() if self._find(subject)]
        newest = {subject.name: subject.earlier_version or math.inf for subject in registered}
        keys: set[str] = set()
        for key, subject in self._subjects.items():
            if key in self._registered:
                continue
            if (subject.earlier_version or math.inf) < newest.get(subject.name, 0):
                keys.add(key)
            elif missing := keys.intersection(subject.references.values()):
                raise SetupError(subject.place, f"{key} refers to {min(missing)}, which is missing: {_OUT_OF_ORDER}")
        return keys

    def first_versions(self) -> set[str]:
        """The subjects whose version 1 is the file's schema, and refers only to other such subjects."""
        names: set[str] = set()
        for name, subject in self._subjects.items():
            if names.issuperset(subject.references.values()) and self._find(subject):
                found = self._registered[name]
                if (found["subject"], found["version"]) == (name, 1):
                    names.add(name)
        return names

    def id_of(self, name: str) -> int | None:
        """The id of a subject's schema.

        None if the file has no such subject, and NO_ID if its schema is not registered yet."""
        if name not in self._subjects:
            return None
        return int(self._registered[name]["id"]) if name in self._registered else NO_ID

    def encoders(self, topic: str, file: RecordsFile) -> Encoders:
        """Write the records of one file with the set-up's schemas for the subjects TOPIC-key and TOPIC-value."""
        engine, avro_json = JsonEngine(), file.format is InputFormat.AVRO_JSON
        if avro_json and f"{topic}-value" not in self._subjects:
            raise SetupError(file.place, f"the format avro-json needs the subject {topic}-value in `schemas`")
        return Encoders(*[self._encoder(f"{topic}-{side}", engine, avro_json=avro_json) for side in ("key", "value")])

    def _encoder(self, name: str, engine: JsonEngine, *, avro_json: bool) -> Encoder | None:
        number = self.id_of(name)
        if number is None:
            return None
        subject = self._subjects[name]
        try:
            schema = ValueSchema(number, None, subject.type, subject.text, self._referred_texts(subject))
            return Encoder(schema, engine=engine, avro_json=avro_json)
        except ValueError as error:
            raise SetupError(subject.place, str(error)) from None

    def _plan_level(self, plan: SetupPlan, subject: Subject) -> bool:
        path = f"/config/{quoted(subject.name)}"
        if subject.compatibility is None:
            return False
        present = (self._ask(subject, "GET", path) or {}).get("compatibilityLevel")
        if present == subject.compatibility:
            return False
        detail = f"compatibility={subject.compatibility.lower()}" + (f" (was {present.lower()})" if present else "")
        set_level = partial(self._ask, subject, "PUT", path, {"compatibility": subject.compatibility})
        plan.add(Change("alter", "schema", subject.name, detail), set_level)
        return True

    def _find(self, subject: Subject) -> bool:
        if subject.key not in self._registered and (request := self._request(subject)) is not None:
            found = self._ask(subject, "POST", f"/subjects/{quoted(subject.name)}", request)
            if found is not None and not self._is_namesake(subject, found):
                self._registered[subject.key] = found
        return subject.key in self._registered

    def _is_namesake(self, subject: Subject, found: Mapping[str, Any]) -> bool:
        """Whether a look-up has answered with a subject of another context, whose ids mean other schemas here."""
        if context_of(found.get("subject", subject.name)) == context_of(subject.name):
            return False
        return not (self._ask(subject, "GET", f"/config/{quoted(subject.name)}") or {}).get("alias")

    def _request(self, subject: Subject) -> dict[str, Any] | None:
        """The body of the request that registers a schema.

        None if it refers to a schema of the file that is not registered yet."""
        references = []
        for name, referred in subject.references.items():
            found = self._registered.get(referred) if referred in self._subjects else self._other(subject, referred)
            if found is None:
                return None
            referred_subject = self._subjects[referred].name if referred in self._subjects else referred
            references.append({"name": name, "subject": referred_subject, "version": found["version"]})
        return {"schema": subject.text, "schemaType": subject.type, "references": references}

    def _other(self, subject: Subject, referred: str) -> Any:
        """The latest version of a subject that the file refers to, but does not have."""
        found = self._latest(referred)
        if found is None:
            hint = suggestion(referred, self._subjects)
            raise SetupError(subject.place, f"neither the file nor the registry has the subject {referred}{hint}")
        return found

    def _latest(self, name: str) -> Any:
        return self._registry.get(f"/subjects/{quoted(name)}/versions/latest")

    def _check_text(self, subject: Subject) -> None:
        """Check a schema without the registry.

        This finds mistakes early: the registry cannot check a schema until the schemas that it refers to are
        registered."""
        if subject.type in supported_types():
            try:
                check_text(subject.type, subject.text, tuple(self._referred_texts(subject).items()))
            except RegistryError as error:
                raise SetupError(subject.place, f"schema {subject.name}: {error}") from None

    def _referred_texts(self, subject: Subject) -> dict[str, str]:
        """The texts of direct and indirect references by name. Each one comes after those that it refers to."""
        names = {subject.key}
        for each in reversed(list(self._subjects.values())):
            if each.key in names:
                names.update(each.references.values())
        texts: dict[str, str] = {}
        for each in self._subjects.values():
            for name, referred in each.references.items() if each.key in names else ():
                if referred in self._subjects:
                    texts[name] = self._subjects[referred].text
                else:
                    found = self._other(each, referred)
                    texts |= {**result_of(find_references(found, asking(self._registry))), name: found["schema"]}
        return texts

    def _check_compatibility(self, subject: Subject, request: Mapping[str, Any]) -> None:
        with _as_mistake(subject):
            conflict = find_conflict(self._registry, subject.name, request)
        if conflict is not None:
            sentences = explained(self._registry, subject.name, request, conflict)
            reason = ". ".join(sentences) or "it is not compatible with an earlier version"
            raise SetupError(subject.place, f"the registry refuses {subject.name}: {reason[:REASON_CHARACTERS_MAX]}")

    def _register(self, subject: Subject) -> None:
        request = self._request(subject)
        assert request is not None
        is_history = subject.previous is not None and subject.name in self._new
        with _as_mistake(subject):
            is_exempt = is_history and find_conflict(self._registry, subject.name, request) is not None
        with self._without_compatibility(subject) if is_exempt else nullcontext():
            self._ask(subject, "POST", f"/subjects/{quoted(subject.name)}/versions", request)
        if not self._find(subject):
            raise ClientError(f"the schema registry accepted the schema of {subject.name}, but does not show it")

    @contextmanager
    def _without_compatibility(self, subject: Subject) -> Iterator[None]:
        """A new subject gets its versions as the file has them, because they may be older than today's level."""
        path = f"/config/{quoted(subject.name)}"
        level = (self._ask(subject, "GET", path) or {}).get("compatibilityLevel")
        self._ask(subject, "PUT", path, {"compatibility": "NONE"})
        try:
            yield
        finally:
            if level is None:
                self._ask(subject, "DELETE", path)
            else:
                self._ask(subject, "PUT", path, {"compatibility": level})

    def _ask(self, subject: Subject, method: str, path: str, body: Any = None) -> Any:
        with _as_mistake(subject):
            return self._registry.ask(method, path, body)


class EmptyRegistry(RegistryClient):
    """The registry of a new cluster."""

    def __init__(self) -> None:
        super().__init__("localhost", timeout_s=0, tls=None)

    def ask(self, method: str, path: str, body: Any = None) -> None:
        return None


@contextmanager
def _as_mistake(subject: Subject) -> Iterator[None]:
    try:
        yield
    except RegistryRefused as error:
        if not str(error.code).startswith(_REFUSALS):
            raise
        raise SetupError(subject.place, f"schema {subject.name}: {str(error)[:REASON_CHARACTERS_MAX]}") from None
