"""The advice for a missing extra fits the way in which Millstream was installed."""

from __future__ import annotations

import json
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from millstream.broker.platform.installation import Installation, how_to_install_extra, source_of

PROJECT = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]


@pytest.mark.parametrize("extra", ["oauth", "kerberos", "schemas", "tiered"])
def test_advice_names_every_package_of_the_extra_and_not_millstream(extra):
    advice = how_to_install_extra(extra)

    assert all(f"'{Requirement(each).name}>=" in advice for each in PROJECT["optional-dependencies"][extra])
    assert "millstream[" not in advice and "pytest" not in advice.partition(" install ")[2]


@pytest.mark.parametrize(
    ("prefix", "fields", "command"),
    [
        ("my project/.venv", {}, "`'/my env/python' -m pip install 'obstore>=1'`"),
        (".venv", {"has_pip": False}, "`pip --python '/my env/python' install 'obstore>=1'`"),
        ("uv/tools/millstream", {"has_pip": False, "installer": "uv"}, "`uv pip install --python '/my env/python' "),
        ("uv/archive-v0/abc", {"source": "git+https://host/m"}, "`uvx --from git+https://host/m --with 'obstore>=1' m"),
        ("pipx/venvs/millstream", {}, "`pipx inject millstream 'obstore>=1'`"),
        ("opt/millstream", {"is_image": True}, "`USER root`, `RUN '/my env/python' -m pip install 'obstore>=1'`"),
    ],
)
def test_advice_uses_the_tool_that_installed_millstream(prefix, fields, command, tmp_path):
    (tmp_path / prefix).mkdir(parents=True)
    if "pipx" in prefix:
        (tmp_path / prefix / "pipx_metadata.json").touch()

    assert command in Installation(prefix=tmp_path / prefix, python="/my env/python", **fields).advice(["obstore>=1"])


def test_source_is_the_repository_with_the_requested_revision():
    origin = {"url": "https://host/m.git", "vcs_info": {"vcs": "git", "commit_id": "abc", "requested_revision": "v1"}}

    assert source_of(json.dumps(origin)) == "git+https://host/m.git@v1"
    assert source_of(json.dumps({"url": "file:///source", "dir_info": {}})) == "file:///source"


@pytest.mark.parametrize(
    ("fields", "end"),
    [
        ({"source": "git+https://host/m"}, "git+https://host/m`"),
        ({"source": "file:///m", "is_editable": True}, "--editable file:///m`"),
        ({"source": "file:///m.whl"}, "git+URL` with the URL of Millstream's repository"),
    ],
)
def test_advice_for_compiling_uses_no_wheel_that_was_built_before(fields, end):
    advice = Installation(prefix=Path("env"), python="python", **fields).how_to_compile()

    assert advice == f"run `python -m pip install --force-reinstall --no-deps --no-cache-dir {end}"


def test_advice_for_compiling_with_uvx_cleans_the_whole_cache():
    installation = Installation(prefix=Path("uv/archive-v0/abc"), python="python", source="git+https://host/m")

    assert installation.how_to_compile() == "run `uv cache clean`"
