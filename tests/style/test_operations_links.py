"""Source and deployment files name only pages that exist."""

from __future__ import annotations

import re

from style.source_files import ROOT, text_files


def test_pages_that_source_and_deployment_files_name_exist() -> None:
    unit = (ROOT / "examples" / "deployment" / "systemd" / "millstream.service").read_text(encoding="utf-8")
    texts = [unit, *(file.text for file in text_files())]
    named = {name for text in texts for name in re.findall(r"docs/(\w+/[\w-]+\.md)", text)}
    assert "operations/systemd.md" in named
    assert not [name for name in named if not (ROOT / "docs" / name).exists()]
