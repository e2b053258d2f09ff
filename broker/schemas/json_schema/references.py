"""References in JSON schemas: which part of which document `$ref` means.

A reference is an address. It is relative to the `$id` around it, and so are the names under which a schema lists the
schemas that it refers to. Nothing is ever fetched: a document is the schema itself, one that it lists, or one of the
drafts of JSON Schema. Where the libraries of Confluent's registry accept more than the drafts allow, this does as well:

- A reference can repeat the name of a listed schema, whatever the `$id` around it is.
- `#/$defs/a` also finds `#/definitions/a`.
- `#` can mean the whole document inside a part with an `$id` of its own.
- A part is found by its `$id`, `id` or `$anchor` wherever it is, in every draft.
- A pointer can end with a slash, and have `+` for a space.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import unquote, unquote_plus, urljoin

from millstream.broker.schemas.expansion import Expansion
from millstream.broker.schemas.json_schema.engine import refuse_to_fetch

_DRAFT_7 = "http://json-schema.org/draft-07/schema"
PARTS_BY_NAME = ("$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties")
# The base address of a schema without an `$id`. Its path is deep, so that references that begin with `../` resolve.
_BASE = "http://schema.invalid/1/2/3/4/5/6/7/8/"
_DRAFT = re.compile(r"https?://json-schema\.org/(draft-0[3467]|draft/2019-09|draft/2020-12)/(schema|meta/[a-z-]+)#?")
_DATA = ("const", "default", "enum", "examples")


class Place(NamedTuple):
    """A part of a document. `key` leads to it from `parent`. Without a parent, it is the address of the document.

    `bases` are the addresses that a reference in the part can be relative to, the one of the standard first."""

    content: Any
    parent: Place | None
    key: str
    bases: tuple[str, ...]
    draft: str


class Documents:
    """A schema, and the schemas that it lists by name. The constructor raises ValueError.

    `roots` are the whole documents, the schema first. `parts` has every object that can be a schema, by its `id()`."""

    def __init__(self, content: Any, listed: Mapping[str, Any]) -> None:
        self.parts: dict[int, Place] = {}
        self._by_address: dict[str, Place] = {}
        # By the `id()` of the resource around the part, or 0 for any, and by the reference that names the part.
        self._anchors: dict[tuple[int, str], Place] = {}
        self._expansion = Expansion("the addresses of its parts are too long")
        self.roots = [root := self._add(Place(content, None, "urn:document:0", (_BASE,), _DRAFT_7))]
        self._by_address[_BASE] = root
        for name, each in listed.items():
            addresses = [self._joined(base, name) for base in (root.bases[0], _BASE)]
            if (place := self.parts.get(id(each))) is None:
                place = self._add(Place(each, None, f"urn:document:{len(self.roots)}", (addresses[0],), root.draft))
                self.roots.append(place)
            for address in addresses:
                self._by_address.setdefault(address, place)

    def look_up(self, part: Any) -> Place:
        """The place to which the `$ref` of `part` points. Raises ValueError if there is none."""
        reference, home = part["$ref"], self.parts.get(id(part), self.roots[0])
        spellings = (reference.replace("#/$defs/", "#/definitions/"), unquote_plus(reference).rstrip("/"))
        for wanted in dict.fromkeys((reference, unquote(reference), *spellings)):
            document, _, fragment = wanted.partition("#")
            for base in (*home.bases, _BASE):
                with suppress(LookupError, ValueError, TypeError):
                    # Generators give many documents the same `$id`, so the own one is not searched by its address.
                    is_own = not document and base is home.bases[0]
                    found = _resource_of(home) if is_own else self._at(urljoin(base, document))
                    return self._inside(found, unquote(fragment))
        if (0, reference) in self._anchors:
            return self._anchors[0, reference]
        raise ValueError(f"the reference {reference!r} cannot be resolved")

    def followed(self, content: Any) -> Any:
        """The schema at the end of a chain of references. Raises ValueError if there is none."""
        seen = set()
        while isinstance(content, dict) and isinstance(content.get("$ref"), str):
            if id(content) in seen:
                raise ValueError(f"the reference {content['$ref']!r} refers to itself")
            seen.add(id(content))
            content = self.look_up(content).content
        return content

    def _at(self, address: str) -> Place:
        if address not in self._by_address and (draft := _draft_address(address)):
            self._by_address[address] = self._add(Place(_meta_schema(draft), None, draft, (address,), _DRAFT_7))
        return self._by_address[address]

    def _inside(self, place: Place, fragment: str) -> Place:
        if not fragment.startswith("/"):
            return self._anchors[id(place.content), f"#{fragment}"] if fragment else place
        for step in fragment.split("/")[1:]:
            key = step.replace("~1", "/").replace("~0", "~")
            content = place.content[int(key)] if isinstance(place.content, list) else place.content[key]
            place = Place(content, place, key, place.bases, place.draft)
        return place

    def _add(self, document: Place) -> Place:
        """Note all parts of a document."""
        waiting = [document] if isinstance(document.content, dict) else []
        while waiting:
            place = waiting.pop()
            content = place.content
            is_by_name = place.key in PARTS_BY_NAME and place.parent and id(place.parent.content) in self.parts
            if isinstance(content, dict) and not is_by_name:
                place = self.parts[id(content)] = self._entered(place)
            for key, each in content.items() if isinstance(content, dict) else enumerate(content):
                if isinstance(each, dict | list) and (is_by_name or key not in _DATA):
                    waiting.append(Place(each, place, str(key), place.bases, place.draft))
        return self.parts.get(id(document.content), document)

    def _entered(self, place: Place) -> Place:
        """`place` with the draft and the address that it gives itself. Notes its names."""
        part, base = place.content, place.bases[0]
        draft = _draft_address(part.get("$schema")) or place.draft
        own_id = part.get("id" if "draft-04" in draft else "$id")
        address = self._joined(base, own_id) if isinstance(own_id, str) else base
        # The earlier drafts ignore everything beside a reference.
        is_ignored = "$ref" in part and "draft-0" in draft and place.parent is not None
        place = place._replace(bases=(base, address) if is_ignored else (address,), draft=draft)
        self._by_address.setdefault(address, place)
        for key, prefix in (("$id", ""), ("id", ""), ("$anchor", "#"), ("$dynamicAnchor", "#")):
            if isinstance(part.get(key), str):
                for around in (0, id(_resource_of(place).content)):
                    self._anchors.setdefault((around, prefix + part[key]), place)
        self._expansion.add(len(address) if "$ref" in part else 0)
        return place

    def _joined(self, base: str, address: str) -> str:
        return self._expansion.counted(urljoin(base, address.partition("#")[0]))


def _resource_of(place: Place) -> Place:
    """The nearest part around `place` that has an address of its own."""
    while place.parent is not None and place.parent.bases[0] == place.bases[0]:
        place = place.parent
    return place


def _draft_address(text: Any) -> str:
    """The usual spelling, if `text` is the address of a draft or of one of its vocabularies. Otherwise empty."""
    found = _DRAFT.fullmatch(text) if isinstance(text, str) else None
    return f"{'https' if '/' in found[1] else 'http'}://json-schema.org/{found[1]}/{found[2]}" if found else ""


def _meta_schema(address: str) -> Any:
    """Raises ValueError."""
    import jsonschema_rs

    documents = jsonschema_rs.Registry([(_BASE, {"$ref": address})], retriever=refuse_to_fetch)
    return documents.resolver(_BASE).lookup(address).contents
