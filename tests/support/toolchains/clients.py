"""Installs and starts the clients of other languages. All of them have the same operations."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from support.toolchains.client_process import ClientProcess
from support.toolchains.installs import SOURCES, go_environment, installed, need, run
from support.toolchains.kafka_tools import java_command


def start(client: str, environment: dict[str, str] | None = None) -> ClientProcess:
    """Install `client` if necessary, and start it. Skips the test if it cannot be installed."""
    command = {
        "java": lambda: java_command("JavaClient"),
        "kafkajs": lambda: node("kafkajs.js"),
        "platformatic": lambda: node("platformatic.js"),
        "franz-go": lambda: go_program("franzgo"),
        "rskafka": rskafka,
    }[client]()
    return ClientProcess(command, environment)


def node(script: str) -> list[str]:
    return ["node", str(node_packages() / script)]


def node_packages() -> Path:
    """Both Node clients share one installation. The scripts are copied into it, so that they find the packages."""
    need("node", "npm")
    sources = sorted((SOURCES / "node").iterdir())

    def install_packages(directory: Path) -> None:
        for source in sources:
            shutil.copy(source, directory)
        # Install scripts are not needed and could download or compile more.
        quiet = ("--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts", "--loglevel=error")
        # By default, npm tries for more than a minute for each package if the registry cannot be reached.
        few_retries = ("--fetch-retries=1", "--fetch-retry-mintimeout=1000", "--fetch-retry-maxtimeout=1000")
        run("npm", "install", *quiet, *few_retries, directory=directory)

    return installed("node-clients", sources, fetch=install_packages)


def go_program(folder: str) -> list[str]:
    need("go")
    project = SOURCES / folder
    environment = go_environment()

    def download(directory: Path) -> None:
        run("go", "mod", "download", directory=project, environment=environment)

    def build(directory: Path) -> None:
        run("go", "build", "-o", str(directory / "client"), ".", directory=project, environment=environment)

    directory = installed(folder, sorted(project.iterdir()), fetch=download, build=build)
    return [str(directory / "client")]


def rskafka(program: str = "rskafka-client") -> list[str]:
    need("cargo")
    project = SOURCES / "rskafka"

    def fetch(directory: Path) -> None:
        # Copied, so that cargo does not write the lock file and the target directory into the sources.
        shutil.copytree(project, directory / "project", dirs_exist_ok=True)
        run("cargo", "fetch", "--quiet", directory=directory / "project")

    def build(directory: Path) -> None:
        # lz4 and zstd force optimizations and inlining, which would take a third of the build's time.
        flags = "-O0 -DZSTD_NO_INLINE -DLZ4_FORCE_INLINE=static"
        environment = {**os.environ, "CFLAGS": flags, "CARGO_TARGET_DIR": str(directory / "target")}
        run("cargo", "build", "--quiet", "--offline", directory=directory / "project", environment=environment)

    directory = installed("rskafka", [project / "Cargo.toml", *sorted(project.rglob("*.rs"))], fetch=fetch, build=build)
    return [str(directory / "target" / "debug" / program)]
