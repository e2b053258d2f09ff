"""Gets the schema of a value from a registry, with all schemas that it refers to."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Any
from urllib.parse import quote, urlencode
from uuid import UUID

from millstream.broker.platform.installation import how_to_install_extra
from millstream.broker.schemas.subjects import DEFAULT_CONTEXT, prefix_of, qualified
from millstream.broker.schemas.values.framing import SchemaName, SchemaUse

# Limit of the direct and indirect references of a schema.
REFERENCES_MAX = 100
_SERIALIZED = {"format": "serialized"}
# The Python modules that each type needs, in the registry and to write values.
WRITTEN_WITH = {"AVRO": (), "JSON": ("jsonschema_rs",), "PROTOBUF": ("google.protobuf", "grpc_tools")}
_PACKAGES = {"google.protobuf": "protobuf", "grpc_tools": "grpcio-tools", "jsonschema_rs": "jsonschema-rs"}

# Sends a GET request with (path, query) to the registry, and returns the parsed JSON. Returns None if the registry has
# no such schema, or did not answer.
AskRegistry = Callable[[str, str], Awaitable[Any]]


@dataclass(frozen=True, slots=True)
class ValueSchema:
    """A schema as a registry returns it.

    `references`: the texts of the schemas that it refers to, by name. Older registries have no `guid`.

    For Protobuf, the texts are descriptors in Base64 if the registry has that format. `source` is then the
    registered text."""

    id: int
    guid: UUID | None
    type: str
    text: str
    references: Mapping[str, str]
    source: str = ""


async def find_schema(ask: AskRegistry, wanted: str | SchemaName, subject: str = "") -> ValueSchema | None:
    """The latest version of a subject, or the schema with an id or GUID. None if there is none.

    An id is looked up in the context in which `subject` has it, as Confluent's deserializers do."""
    if isinstance(wanted, str):
        path = f"/subjects/{quote(wanted, safe='')}/versions/latest"
    else:
        path = f"/schemas/{'ids' if isinstance(wanted, int) else 'guids'}/{wanted}"
    hint = {"subject": subject} if subject and isinstance(wanted, int) else {}
    found = await ask(path, urlencode(hint))
    if found is None:
        return None
    kind, form, source = found.get("schemaType", "AVRO"), "", ""
    if kind == "PROTOBUF" and (serialized := await ask(path, urlencode(hint | _SERIALIZED))) is not None:
        found, form, source = serialized, urlencode(_SERIALIZED), found["schema"]
    if isinstance(wanted, UUID):
        places = await ask(f"{path}/ids", "")
        if not places:
            return None
        context = prefix_of(places[0].get("context", DEFAULT_CONTEXT))
        found = {**found, "guid": str(wanted), "id": places[0]["id"], "subject": context}
    number = wanted if isinstance(wanted, int) else int(found["id"])
    guid = UUID(found["guid"]) if found.get("guid") else None
    return ValueSchema(number, guid, kind, found["schema"], await find_references(found, ask, form), source)


async def find_used(ask: AskRegistry, topic: str, use: SchemaUse) -> ValueSchema | None:
    return await find_schema(ask, use.name, f"{topic}-{use.side}")


async def find_version(ask: AskRegistry, subject: str, number: int) -> ValueSchema | None:
    """The schema with this id, if it is a version of the subject."""
    subjects = await ask(f"/schemas/ids/{number}/subjects", urlencode({"subject": subject})) or ()
    is_version = any(qualified(subject, each) == each for each in subjects)
    return await find_schema(ask, number, subject) if is_version else None


async def find_references(schema: Mapping[str, Any], ask: AskRegistry, form: str = "") -> dict[str, str]:
    """The texts of all references by name, also of deleted ones. Each one comes after those that it refers to."""
    found: dict[str, str] = {}
    query = f"deleted=true&{form}" if form else "deleted=true"

    async def add(references: Iterable[Mapping[str, Any]], parent: str) -> None:
        for each in references:
            if each["name"] in found or len(found) >= REFERENCES_MAX:
                continue
            subject = qualified(each["subject"], parent)
            referred = await ask(f"/subjects/{quote(subject, safe='')}/versions/{each['version']}", query)
            if referred is not None:
                await add(referred.get("references") or (), subject)
                found[each["name"]] = referred["schema"]

    await add(schema.get("references") or (), schema.get("subject") or "")
    return found


def is_installed(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # the parent package of a dotted name is missing
        return False


def require_packages(kind: str, needed: Mapping[str, tuple[str, ...]]) -> None:
    """Raises ValueError if a module that `needed` lists for this type of schema is missing."""
    for module in needed.get(kind, ()):
        if not is_installed(module):
            package = _PACKAGES.get(module, module)
            advice = how_to_install_extra("schemas")
            raise ValueError(f"values with a schema of the type {kind} need the package {package}: {advice}")
