"""Pages in docs/operations keep the anchors that releases have linked to, and today's files name existing pages."""

from __future__ import annotations

import re

import pytest

from style.source_files import ROOT, text_files
from style.test_docs import anchors, without_code

PAGES = ROOT / "docs" / "operations"
# The pages and sections of 0.5.0 that still exist. Its unit file, README and changelog refer to them.
RELEASED = {
    "clocks.md": "",
    "cluster.md": "configure check-its-health what-clients-notice-when-something-fails",
    "delegation-tokens.md": "",
    "kerberos.md": "the-broker names-of-users clients nodes-of-a-cluster",
    "monitoring.md": "health what-is-wrong metrics lag-of-groups alerts metrics-of-clients",
    "oauth.md": "",
    "quotas.md": "",
    "security.md": "a-secure-broker-step-by-step encryption-with-tls",
}


@pytest.mark.parametrize("page", RELEASED)
def test_released_page_keeps_its_anchors(page: str) -> None:
    assert set(RELEASED[page].split()) <= anchors(without_code((PAGES / page).read_text(encoding="utf-8")))


def test_pages_that_source_and_deployment_files_name_exist() -> None:
    unit = (ROOT / "examples" / "deployment" / "systemd" / "millstream.service").read_text(encoding="utf-8")
    texts = [unit, *(file.text for file in text_files())]
    named = {name for text in texts for name in re.findall(r"docs/(\w+/[\w-]+\.md)", text)}
    assert "operations/systemd.md" in named
    assert not [name for name in named if not (PAGES.parent / name).exists()]
