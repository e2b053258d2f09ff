"""The documentation matches the code."""

from __future__ import annotations

import ast
import importlib.util
import re

import pytest

from millstream.broker.config import BROKER_DEFINITIONS
from style.source_files import PACKAGES, ROOT, product_files, script_files, text_files


def test_generated_pages_are_up_to_date() -> None:
    spec = importlib.util.spec_from_file_location("write_docs", ROOT / "scripts" / "write_docs.py")
    assert spec is not None
    assert spec.loader is not None
    write_docs = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(write_docs)

    assert not write_docs.stale_pages(), "run scripts/write_docs.py"


def test_every_setting_is_documented() -> None:
    manual = (ROOT / "docs" / "reference" / "configuration.md").read_text(encoding="utf-8")
    assert not [name for name in BROKER_DEFINITIONS if f"| `{name}` |" not in manual]


def test_index_links_to_every_page_of_the_manual() -> None:
    index = (ROOT / "docs" / "README.md").read_text(encoding="utf-8")
    pages = {f"{page.parent.name}/{page.name}" for page in ROOT.glob("docs/*/*.md") if page.parent.name != "decisions"}
    assert not [page for page in pages if f"({page})" not in index]


def test_every_missing_feature_named_by_a_handler_is_documented() -> None:
    manual = (ROOT / "docs" / "reference" / "compatibility.md").read_text(encoding="utf-8")
    gaps = {
        gap: handler.name
        for handler in (ROOT / "broker" / "handlers").glob("*.py")
        for gap in re.findall(r"^- (.*)", handler.read_text(encoding="utf-8").partition("Not implemented:\n")[2], re.M)
    }
    assert gaps
    assert not [f"{handler}: {gap}" for gap, handler in gaps.items() if gap not in manual]


@pytest.mark.exhaustive
def test_every_message_in_the_manual_is_logged() -> None:
    manual = (ROOT / "docs" / "operations" / "troubleshooting.md").read_text(encoding="utf-8")
    cells = re.findall(r"^\| `(.+?)` \|", manual.partition("## Log messages")[2], re.MULTILINE)
    phrases = [phrase for cell in cells for phrase in cell.split("`, `")]
    assert phrases
    texts = [
        node.value
        for file in product_files()
        for node in file.nodes
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]
    assert not [phrase for phrase in phrases if not any(phrase in text for text in texts)]


def test_links_between_pages_lead_to_a_file_and_a_heading() -> None:
    pages = {file.path: without_code(file.text) for file in text_files() if file.path.suffix == ".md"}
    found = {page: anchors(text) for page, text in pages.items()}
    broken = []
    for page, text in pages.items():
        for link in re.findall(r"(?<!\\)\]\((?!https?:|mailto:)([^)\s]+)\)", re.sub("`[^`]+`", "", text)):
            name, _, anchor = link.partition("#")
            target = (page.parent / name).resolve() if name else page
            if not target.exists() or (anchor and anchor not in found[target]):
                broken.append(f"{page.relative_to(ROOT)}: {link}")
    assert not broken


def test_source_files_that_the_documentation_and_comments_name_exist() -> None:
    pages = [file for file in text_files() if file.path.suffix == ".md"]
    named = [(page.name, name) for page in pages for name in re.findall(r"`([\w./-]+\.py)`", page.text)]
    for source in [file for file in [*product_files(), *script_files()] if ".py" in file.text]:
        named += [(source.name, name) for text in source.comments for name in re.findall(r"[\w./-]+\.py\b", text)]
    names = [f"/{file.name}" for file in text_files()]
    exist = {name for _, name in named if any(existing.endswith(f"/{name}") for existing in names)}
    assert not [f"{place}: {name}" for place, name in named if name not in exist]


def test_folders_that_the_documentation_names_exist() -> None:
    """Only paths that begin with a folder at the top of the checkout: others can be in a data directory."""
    folder = re.compile(rf"`((?:{'|'.join(PACKAGES[1:])}|docker|docs|examples|scripts|tests)/[\w/-]+)`")
    named = [
        (page.name, name) for page in text_files() if page.path.suffix == ".md" for name in folder.findall(page.text)
    ]
    assert named
    assert not [f"{page}: {name}" for page, name in named if not (ROOT / name).exists()]


def test_manual_uses_the_words_of_kafka() -> None:
    """Code, output and quoted names may have others."""
    own_words = re.compile(r"(?<= )(logins?(?! module)|log in to|journal|in-sync set|first records)\b", re.IGNORECASE)
    pages = [page for folder in ("guides", "operations", "reference") for page in (ROOT / "docs" / folder).glob("*.md")]
    prose = {page: re.sub("`[^`]+`", "", without_code(page.read_text(encoding="utf-8"))) for page in pages}
    assert not [f"{page.name}: {word}" for page, text in prose.items() for word in own_words.findall(text)]


def anchors(text: str) -> set[str]:
    """The anchors that GitHub gives to headings."""
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def without_code(text: str) -> str:
    return re.sub(r"^ *```.*?^ *```", "", text, flags=re.MULTILINE | re.DOTALL)
