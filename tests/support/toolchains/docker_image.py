"""The Docker image of this checkout."""

from __future__ import annotations

import os
import subprocess

import pytest

from support.toolchains.installs import ROOT, need, run

BASE_IMAGE = "python:3.12-slim"
TIMEOUT_S = 120


def docker(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["docker", *arguments], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


def millstream_image(name: str) -> str:
    """Build the image with this name, or return the one that MILLSTREAM_TEST_IMAGE names. Skips the test without an
    engine."""
    _need_engine()
    if ready := os.environ.get("MILLSTREAM_TEST_IMAGE"):
        return ready
    _need_images(BASE_IMAGE)
    _build("docker/Dockerfile", name, ".")
    return name


def free_threaded_image(name: str) -> str:
    """The same with free-threaded Python, as docker/free-threaded-python.Dockerfile describes it."""
    _need_engine()
    _need_images("debian:trixie-slim", "mambaorg/micromamba:2")
    _build("docker/free-threaded-python.Dockerfile", f"{name}-python", "docker")
    _build("docker/Dockerfile", name, ".", f"PYTHON_IMAGE={name}-python")
    return name


def _need_engine() -> None:
    need("docker")
    if docker("info").returncode:
        pytest.skip("needs a running Docker engine")


def _need_images(*names: str) -> None:
    for name in names:
        if docker("image", "inspect", name).returncode and docker("pull", name).returncode:
            pytest.skip(f"needs the image {name}")


def _build(file: str, name: str, context: str, *build_arguments: str) -> None:
    """With the network and the package index of this machine."""
    settings = [f"--build-arg={argument}" for argument in ("PIP_INDEX_URL", *build_arguments)]
    run("docker", "build", "--network=host", *settings, "-f", file, "-t", name, context, directory=ROOT)
