"""Which settings of a mirror are secrets, and how the settings are shown without them."""

from __future__ import annotations

import re
from collections.abc import Mapping

HIDDEN = "(hidden)"
_SECRET = re.compile(r"pass|secret|jaas|keystore\.key|key\.pem|token|credential|private|user\.info", re.IGNORECASE)


def is_secret(name: str) -> bool:
    return _SECRET.search(name) is not None


def shown(texts: Mapping[str, str]) -> dict[str, str]:
    """The settings for people, without secrets."""
    return {name: HIDDEN if is_secret(name) else text for name, text in texts.items()}
