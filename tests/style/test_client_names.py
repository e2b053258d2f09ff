"""Only `broker/network/client_quirks.py` decides by the name of a client's software."""

import re

from style.source_files import ROOT, product_files

NAME_OR_VERSION = re.compile(r"(?:software\.|\.client_software_)(?:name|version)\b")
# These parts of the source pass the name on, validate it or show it.
ALLOWED = re.compile(
    r"ClientSoftware\(.*?\)|SOFTWARE_NAME\.fullmatch\(.*?\)"
    r'|yield "client_software_\w+", [\w.]+\n|\(listener\.name, [\w., ]+\)\n'
)


def test_no_module_compares_the_name_of_a_client():
    assert not [file.name for file in product_files() if NAME_OR_VERSION.search(ALLOWED.sub("", file.text))]


def test_every_quirk_names_a_test_that_exists():
    source = (ROOT / "broker/network/client_quirks.py").read_text()
    named = re.findall(r"(test_\w+)?\n +self\.\w+ = is_", source)
    tests = "".join(path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))

    assert named and [name for name in named if f"def {name}(" not in tests] == []
