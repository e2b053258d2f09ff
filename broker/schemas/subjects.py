"""Names of subjects and contexts.

A context is a registry within the registry: it has its own subjects and its own ids. The full name of a subject in a
context is `:.CONTEXT:SUBJECT`. Without this prefix, a subject belongs to the default context, whose name is `.`.
"""

from __future__ import annotations

from millstream.broker.schemas.errors import RegistryError

DEFAULT_CONTEXT = "."
# Settings of this context apply to all others.
GLOBAL_CONTEXT = ".__GLOBAL"
EVERY_CONTEXT = ":*:"
_RESERVED = ("__GLOBAL", "__EMPTY")


def split(subject: str) -> tuple[str, str]:
    """The context, and the name within it."""
    if not subject.startswith(":."):
        return DEFAULT_CONTEXT, subject
    context, _, name = subject[1:].partition(":")
    return context, name


def context_of(subject: str) -> str:
    return split(subject)[0]


def prefix_of(context: str) -> str:
    """The prefix of the full subject names in a context, such as `:.staging:`. Empty for the default context."""
    return "" if context == DEFAULT_CONTEXT else f":{context}:"


def normalized(subject: str) -> str:
    """The subject's name with a redundant prefix of the default context removed: `:.:orders` becomes `orders`."""
    context, name = split(subject)
    return prefix_of(context) + name


def context_in_path(text: str) -> str:
    """The name of a context in a path, where colons and the leading dot may be missing. Raises RegistryError."""
    name = text.removeprefix(":").removesuffix(":")
    if ":" in name:
        raise RegistryError(400, f"Context name '{name}' cannot contain a colon")
    return name if name.startswith(".") else f".{name}"


def is_valid(subject: str, *, for_settings: bool = False) -> bool:
    """Whether `subject` is a valid name to register schemas under.

    With `for_settings`, the global context is also valid: it can have a config and a mode, but no schemas."""
    context, name = split(subject)
    has_controls = any(ord(each) < 0x20 or 0x7F <= ord(each) < 0xA0 for each in subject)
    return not has_controls and name not in _RESERVED and (for_settings or context != GLOBAL_CONTEXT)


def qualified(subject: str, parent: str) -> str:
    """The full name of `subject`, which a schema of the subject `parent` refers to.

    If `subject` names no context of its own, it is in the context of `parent`."""
    return subject if context_of(subject) != DEFAULT_CONTEXT else prefix_of(context_of(parent)) + split(subject)[1]
