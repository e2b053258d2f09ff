"""References in JSON schemas: which part of which document `$ref` means.

A reference is an address. It is relative to the `$id` around it, and so are the names under which a schema lists the
schemas that it refers to. Nothing is ever fetched: a document is the schema itself, one that it lists, or one of the
drafts of JSON Schema. Where the libraries of Confluent's registry accept more than the drafts allow, this does as well:

- A reference can repeat the name of a listed schema, whatever the `$id` around it is.
- `#/$defs/a` also finds `#/definitions/a`.
- `#` can mean the whole document inside a part with an `$id` of its own.
- A part is found by its `$id`, `id` or `$anchor` wherever it is, in every draft.
- A pointer can end with a slash, and have `+` for a space.

A *scope* is a resolver of the library `referencing`: the documents, and the address that references are relative to.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from typing import Any
from urllib.parse import quote, unquote, unquote_plus, urljoin

from jsonschema_specifications import REGISTRY as DRAFTS
from referencing import Registry, Resource, Specification
from referencing.exceptions import Unresolvable
from referencing.jsonschema import DRAFT7, DRAFT202012, specification_with

from millstream.broker.extensions.schemas.expansion import Expansion

# The base address of a schema without an `$id`. Its path is deep, so that references that begin with `../` resolve.
_BASE = "http://schema.invalid/1/2/3/4/5/6/7/8/"
# Each part with a name is also known by this address, followed by the name.
_NAMED = "http://named.invalid/"


def scope_of(content: Any, listed: Mapping[str, Any]) -> Any:
    """Build the scope of a schema: the resolver that looks up its `$ref`s.

    `listed` are the schemas that it refers to, by name. The schema's own `$id` is applied later, by `entered`. Raises
    ValueError."""
    own_address = urljoin(_BASE, _own_id(content))
    documents: Registry[Any] = _drafts()
    expansion = Expansion("the addresses of its parts are too long")
    _count_addresses(content, 0, expansion)
    for name, each in listed.items():
        expansion.add(len(own_address))
        _count_addresses(each, len(own_address) + len(name), expansion)
        addresses = [urljoin(base, name) for base in (_BASE, own_address)]
        addresses += [urljoin(address, _own_id(each)) for address in addresses]
        documents = documents.with_resources([(address, _resource(each)) for address in dict.fromkeys(addresses)])
    resource = _resource(content)
    documents = documents.with_resources([(_BASE, resource), (own_address, resource)])
    named = [(_NAMED + quote(name, safe=""), Resource.opaque(part)) for name, part in _named_parts(content).items()]
    documents = documents.with_resources(named)
    try:
        return documents.crawl().resolver(_BASE)
    except (TypeError, AttributeError):  # from a flaw in a part that names a draft of its own
        raise ValueError("this is not a JSON schema") from None


def entered(content: Any, scope: Any) -> Any:
    """The resolver for the `$ref`s inside `content`. If `content` has an `$id`, they are relative to it."""
    own_id = _own_id(content)
    return scope.in_subresource(DRAFT202012.create_resource({"$id": own_id})) if own_id else scope


def look_up(reference: str, scope: Any) -> tuple[Any, Any]:
    """Resolve a `$ref`. Returns the subschema that it points to, and the resolver for the references in there.

    Raises ValueError if the reference cannot be resolved."""
    spellings = (
        unquote(reference),
        reference.replace("#/$defs/", "#/definitions/"),
        unquote_plus(reference).rstrip("/"),
    )
    for wanted in dict.fromkeys((reference, *spellings)):
        for base in ("", _BASE):
            # The last three errors come from an address that is not a URL, or a pointer into something that is
            # not a schema.
            with suppress(Unresolvable, ValueError, TypeError, AttributeError):
                return _find(urljoin(base, wanted), scope)
    with suppress(Unresolvable):
        part = scope.lookup(_NAMED + quote(reference, safe="")).contents
        return part, entered(part, scope)
    raise ValueError(f"the reference {reference!r} cannot be resolved")


def _count_addresses(content: Any, base_length: int, expansion: Expansion) -> None:
    """A relative id or reference repeats the ids around it. Raises ValueError."""
    waiting = [([content], base_length)]
    while waiting:
        parts, around = waiting.pop()
        for part in filter(None, parts):
            if isinstance(part, list):
                waiting.append((part, around))
            elif isinstance(part, dict):
                names = [part.get(key) for key in ("$id", "id", "$ref")]
                own = sum([len(each) for each in names if isinstance(each, str) and not each.startswith("#")])
                expansion.add(own and around + own)
                waiting.append((list(part.values()), around + own))


def _named_parts(content: Any) -> dict[str, Any]:
    """The parts of a document that have an id or an anchor, by the reference that names them."""
    named, waiting = {}, [content]
    while waiting:
        part = waiting.pop()
        if isinstance(part, dict):
            for key, prefix in (("$id", ""), ("id", ""), ("$anchor", "#")):
                if isinstance(part.get(key), str):
                    named[prefix + part[key]] = part
            waiting += part.values()
        elif isinstance(part, list):
            waiting += part
    return named


def _find(address: str, scope: Any) -> tuple[Any, Any]:
    document, _, part = address.partition("#")
    if document or not part:
        found = scope.lookup(document)
        content, scope = found.contents, _entered_document(found)
        if not part:
            return content, scope
    found = scope.lookup(f"#{part}")
    return found.contents, found.resolver


def _entered_document(found: Any) -> Any:
    """The resolver for the references inside `found`, a document that a lookup has returned.

    Usually the document's `$id` becomes the base address. But if the lookup found the document by that `$id`, it is the
    base already. Applying it again can give an unknown address, and the lookup's resolver is then kept."""
    inside = entered(found.contents, found.resolver)
    try:
        inside.lookup("")
    except Unresolvable:
        return found.resolver
    return inside


def followed(content: Any, scope: Any) -> tuple[Any, Any]:
    """The schema at the end of a chain of references, and its scope. Raises ValueError if there is none."""
    seen = set()
    while isinstance(content, dict) and isinstance(content.get("$ref"), str):
        if id(content) in seen:
            raise ValueError(f"the reference {content['$ref']!r} refers to itself")
        seen.add(id(content))
        content, scope = look_up(content["$ref"], scope)
    return content, scope


def _own_id(content: Any) -> str:
    """The `$id` of a schema. Empty if there is none, or if it only names a place in the document."""
    if not isinstance(content, dict):
        return ""
    own_id = content.get("id" if "draft-04" in str(content.get("$schema")) else "$id")
    return own_id if isinstance(own_id, str) and not own_id.startswith("#") else ""


def _resource(content: Any) -> Resource[Any]:
    dialect = content.get("$schema") if isinstance(content, dict) else None
    specification = specification_with(dialect, default=DRAFT7) if isinstance(dialect, str) else DRAFT7
    return _forgiving(specification).create_resource(content)


@cache
def _forgiving(draft: Specification[Any]) -> Specification[Any]:
    """The rules of a draft for finding ids and anchors, but past keywords whose values are of the wrong kind."""

    def id_of(content: Any) -> str | None:
        with suppress(TypeError, AttributeError):
            found = draft.id_of(content)
            return found if isinstance(found, str) and not found.startswith("#") else None
        return None

    def subresources_of(content: Any) -> Iterator[Any]:
        for key, value in content.items() if isinstance(content, dict) else ():
            with suppress(TypeError, AttributeError):
                for each in draft.subresources_of({key: value}):
                    if isinstance(each, dict) and isinstance(each.get("$schema", ""), str):
                        yield each

    def anchors_in(_: Specification[Any], content: Any) -> Iterator[Any]:
        with suppress(TypeError, AttributeError):
            yield from [each for each in draft.anchors_in(content) if isinstance(each.name, str)]

    return Specification(  # type: ignore[call-arg]  # the library hides the decorator that makes its constructor
        name=draft.name,
        id_of=id_of,
        subresources_of=subresources_of,
        anchors_in=anchors_in,
        maybe_in_subresource=draft.maybe_in_subresource,
    )


@cache
def _drafts() -> Registry[Any]:
    """The meta-schemas of all JSON Schema drafts, each under both its http and its https address."""
    documents: Registry[Any] = DRAFTS
    for address in DRAFTS:
        other = (
            address.replace("http:", "https:") if address.startswith("http:") else address.replace("https:", "http:")
        )
        documents = documents.with_resource(other, DRAFTS[address])
    return documents.crawl()
