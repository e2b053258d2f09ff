"""The forms of a schema registry's answers, as far as commands rely on them.

Registries differ in their further fields, so those are not checked.
"""

import re
from typing import Any, NotRequired, TypedDict

import msgspec


class _Reference(TypedDict):
    name: str
    subject: str
    version: int


class _Schema(TypedDict):
    schema: str
    schemaType: NotRequired[str | None]
    references: NotRequired[list[_Reference] | None]
    subject: NotRequired[str | None]
    guid: NotRequired[str | None]


class _Id(TypedDict):
    id: int


class _Registered(_Id):
    version: NotRequired[int]


class _Found(_Id):
    version: int


class _Version(_Schema, _Found):
    pass


class _Verdict(TypedDict):
    is_compatible: bool
    messages: NotRequired[list[Any] | None]


class _Config(TypedDict):
    compatibilityLevel: NotRequired[str | None]
    alias: NotRequired[str | None]


class _Mode(TypedDict):
    mode: NotRequired[str | None]


_FORMS: dict[str, Any] = {
    r"GET /(subjects|contexts|schemas/ids/\d+/subjects)": list[str],
    r"GET /subjects/[^/]+/versions|DELETE /subjects/[^/]+": list[int],
    r"GET /subjects/[^/]+/versions/[^/]+": _Version,
    r"GET /schemas/(ids|guids)/[^/]+": _Schema,
    r"GET /schemas/guids/[^/]+/ids": list[_Id],
    r"GET /config(/[^/]+)?": _Config,
    r"GET /mode/[^/]+": _Mode,
    r"POST /subjects/[^/]+": _Found,
    r"POST /subjects/[^/]+/versions": _Registered,
    r"POST /compatibility/.+": _Verdict,
    r"PUT /(config|mode)(/[^/]+)?": dict,
}


def wrong_form(method: str, path: str, answer: Any) -> str | None:
    """What is wrong with the JSON of a successful answer, or None."""
    request = f"{method} {path.partition('?')[0]}"
    form = next((form for pattern, form in _FORMS.items() if re.fullmatch(pattern, request)), Any)
    try:
        msgspec.convert(answer, form)
    except msgspec.ValidationError as error:
        return str(error)
    return None
