"""Generate the reference pages: settings, APIs, commands, metrics and health warnings.

python scripts/write_docs.py            write the pages
python scripts/write_docs.py --check    name the pages that are out of date, and exit with 1 if there are any
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from reference import commands, compatibility, configuration, health_warnings, metrics  # noqa: E402

WITH_VERSION = (
    "examples/deployment/helm/Chart.yaml",
    "docker/Dockerfile",
    "docs/guides/docker.md",
    "docs/operations/kubernetes.md",
)


def with_version(name: str) -> str:
    """The text of a file that cannot read the package's version, with that version."""
    from millstream import __version__

    before = r'(^version: |^appVersion: "|image\.version="|image\.tag=|(?:-t |REGISTRY/)millstream:)'
    text = (ROOT / name).read_text(encoding="utf-8")
    return re.sub(rf"{before}[\w.-]+", rf"\g<1>{__version__}", text, flags=re.MULTILINE)


PAGES: Mapping[str, Callable[[], str]] = {
    "docs/reference/configuration.md": configuration.page,
    "docs/reference/compatibility.md": compatibility.page,
    "docs/reference/commands.md": commands.page,
    "docs/reference/metrics.md": metrics.page,
    "docs/reference/health-warnings.md": health_warnings.page,
    **{name: partial(with_version, name) for name in WITH_VERSION},
}


def stale_pages() -> list[str]:
    """The pages that are missing or out of date."""
    return [
        name
        for name, generate in PAGES.items()
        if not (ROOT / name).exists() or (ROOT / name).read_text(encoding="utf-8") != generate()
    ]


def main() -> int:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true", help="write nothing")
    arguments = parser.parse_args()
    stale = stale_pages()
    for name in stale:
        if arguments.check:
            print(f"{name} is out of date: run scripts/write_docs.py")
        else:
            (ROOT / name).write_text(PAGES[name](), encoding="utf-8")
            print(f"{name} written")
    return 1 if stale and arguments.check else 0


if __name__ == "__main__":
    sys.exit(main())
