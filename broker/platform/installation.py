"""Says how to add optional packages to this installation of Millstream, and how to compile its parsers.

Error messages cannot simply suggest `pip install millstream[tiered]`: that `pip` may belong to another Python, and
Millstream may have come from a folder or from git. So the suggested commands name this Python, and list the packages of
the extra.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from importlib.util import find_spec
from pathlib import Path

# Millstream's Docker image is recognized by this installation prefix together with this file.
_IMAGE_PREFIX, _IMAGE_FILE = "/opt/millstream", "/etc/kafka/docker/run"
# uvx keeps its environments in such folders of uv's cache. Nothing may be installed there.
_UV_CACHE = re.compile(r"(archive|environments)-v\d+")
_OF_EXTRA = re.compile(r"""(.+?)\s*;\s*extra\s*==\s*["'](.+)["']""")


@dataclass(frozen=True, slots=True, kw_only=True)
class Installation:
    """How and where Millstream is installed. `source` is the folder or URL that it came from, or its package name."""

    prefix: Path
    python: str
    installer: str = "pip"
    source: str = "millstream"
    has_pip: bool = True
    is_image: bool = False
    is_editable: bool = False

    def advice(self, packages: Sequence[str]) -> str:
        """Advice for the end of an error message, such as "run `pipx inject millstream obstore`"."""
        with_pip = shlex.join([self.python, "-m", "pip", "install", *packages])
        if self.is_image:
            return f"build an image from this one, with the lines `USER root`, `RUN {with_pip}` and `USER millstream`"
        if self._is_of_uvx:
            added = [word for package in packages for word in ("--with", package)]
            return f"start it with `{shlex.join(['uvx', '--from', self.source, *added, 'millstream'])}`"
        if self.prefix.parent.name == "venvs" and (self.prefix / "pipx_metadata.json").exists():
            return f"run `{shlex.join(['pipx', 'inject', self.prefix.name, *packages])}`"
        return f"run `{shlex.join([*self._install_command(), *packages])}`"

    def how_to_compile(self) -> str:
        """Advice for building Millstream again.

        Installers skip a version that they have, and keep the wheels that they have built from git in a cache."""
        is_built = self.source == "millstream" or self.source.endswith(".whl")
        if self._is_of_uvx:
            # With the name of a package, uv keeps what it has built from git.
            return "start it with `uvx --from git+URL millstream`" if is_built else "run `uv cache clean`"
        source = ["--editable"] * self.is_editable + ["git+URL" if is_built else self.source]
        command = shlex.join([*self._install_command(), "--force-reinstall", "--no-deps", "--no-cache-dir", *source])
        return f"run `{command}`" + (" with the URL of Millstream's repository" if is_built else "")

    def _install_command(self) -> list[str]:
        if self.has_pip:
            return [self.python, "-m", "pip", "install"]
        if self.installer == "uv":
            return ["uv", "pip", "install", "--python", self.python]
        return ["pip", "--python", self.python, "install"]

    @property
    def _is_of_uvx(self) -> bool:
        return any(_UV_CACHE.fullmatch(part) for part in self.prefix.parts)


@cache  # may be called for every record with a schema
def how_to_install_extra(extra: str) -> str:
    """Advice for the end of an error message: how to install the packages of an extra in pyproject.toml."""
    # Imported late: it takes long, and is only needed for errors.
    from importlib import metadata

    try:
        requirements = metadata.requires("millstream") or []
    except metadata.PackageNotFoundError:
        requirements = []
    packages = [found[1] for found in map(_OF_EXTRA.fullmatch, requirements) if found and found[2] == extra]
    # Without package metadata, Millstream runs from a checkout that is not installed. Name that folder instead.
    return how_to_install(*packages or [f"{Path(__file__).resolve().parents[2]}[{extra}]"])


def how_to_install(*packages: str) -> str:
    """Advice for the end of an error message: how to install these packages in Millstream's environment."""
    return this_installation().advice(packages)


def this_installation() -> Installation:
    from importlib import metadata

    installer, origin = "", None
    for distribution in metadata.distributions(name="millstream"):
        installer = installer or (distribution.read_text("INSTALLER") or "").strip()
        origin = origin or distribution.read_text("direct_url.json")
    return Installation(
        prefix=Path(sys.prefix),
        python=sys.executable,
        installer=installer,
        source=source_of(origin) if origin else "millstream",
        has_pip=find_spec("pip") is not None,
        is_image=sys.prefix == _IMAGE_PREFIX and os.path.exists(_IMAGE_FILE),
        is_editable=json.loads(origin or "{}").get("dir_info", {}).get("editable", False),
    )


def source_of(direct_url: str) -> str:
    """What was installed, from the content of direct_url.json (PEP 610). That file has no passwords."""
    origin = json.loads(direct_url)
    control = origin.get("vcs_info")
    if control is None:
        return str(origin["url"])
    revision = control.get("requested_revision")
    return f"{control['vcs']}+{origin['url']}" + (f"@{revision}" if revision else "")
