"""Which releases can form a cluster: a node runs beside the previous release only."""

from __future__ import annotations

import re

from millstream import __version__

# The last release of scripts/releases.txt before this one.
PREVIOUS_RELEASE = "0.14.0"
# The metadata.version whose formats every node writes. The previous release supports it.
BASE_LEVEL = 36
# Stands for the release of a node that does not name it.
UNNAMED_RELEASE = "a release before 0.13.0"


def release_rank(release: str) -> tuple[int, ...]:
    """Orders releases. 0.13.0-dev comes before 0.13.0, and a text without a number comes first."""
    found = re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", release)
    return (*map(int, found.groups()), found.end() == len(release)) if found else ()


def too_old(node: str, release: str, *, beside: str = __version__, oldest: str = PREVIOUS_RELEASE) -> str:
    """Why `node` cannot run beside the release `beside`, which needs at least `oldest`. Empty if it can."""
    if release_rank(release) >= release_rank(oldest):
        return ""
    return (
        f"{node} runs {release}, but {beside} runs only beside {oldest} or later. Stop all nodes of older releases, "
        "upgrade them, and start them again"
    )
