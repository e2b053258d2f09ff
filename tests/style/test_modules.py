"""Rules for modules and their imports."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter

import pytest

from millstream.broker.handlers import CONTROLLER_VERSIONS, PRIVATE_VERSIONS, VERSIONS, module_of
from millstream.broker.tools.cli.commands import SUMMARIES, location_of
from millstream.protocol.messages import REQUESTS
from style.source_files import PACKAGES, ROOT, SourceFile, product_files, script_files

# These modules are run, not imported.
ENTRY_POINTS = {
    "millstream.__main__",
    "millstream.broker.tools.cli.image.cub",
    "millstream.broker.tools.cli.process_moves",
    "millstream.broker.tools.cli.serve_process",
    "millstream.broker.tools.testing.host_loader",
    "millstream.pytest_plugin",
}


def test_every_module_has_a_docstring() -> None:
    undocumented = [file.name for file in [*product_files(), *script_files()] if not ast.get_docstring(file.tree)]
    assert not undocumented


def test_every_installed_module_is_imported() -> None:
    imports = imports_of_modules([*product_files(), *script_files()])
    of_apis = {module_of(key).__name__ for key in (*VERSIONS, *CONTROLLER_VERSIONS, *PRIVATE_VERSIONS)} | {
        request.__module__ for request in REQUESTS.values()
    }
    of_commands = {location_of(name)[0] for name in SUMMARIES}
    needed = ENTRY_POINTS.union(of_apis, of_commands, *imports.values())
    packages = {file.module for file in product_files() if file.path.name == "__init__.py"}
    assert sorted({file.module for file in product_files()} - needed - packages) == []


def test_modules_do_not_import_each_other_in_a_circle() -> None:
    """Imports for type checking count, too."""
    imports = imports_of_modules(product_files())
    # As in .importlinter: the package exports `Cluster`, and imports it at first use. Any module may read the version.
    imports["millstream"].remove("millstream.broker.tools.testing")
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        pytest.fail("import circle: " + " -> ".join(reversed(error.args[1])))


def imports_of_modules(files: list[SourceFile]) -> dict[str, set[str]]:
    """The installed modules that each file imports."""
    installed = {file.module for file in product_files()}
    return {file.module: set(imported_modules(file, installed)) - {file.module} for file in files}


def imported_modules(file: SourceFile, installed: set[str]) -> Iterator[str]:
    for node in file.nodes:
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names if alias.name in installed)
        elif isinstance(node, ast.ImportFrom) and node.module in installed:
            members = (f"{node.module}.{alias.name}" for alias in node.names)
            yield from (member if member in installed else node.module for member in members)


def test_only_the_command_line_uses_print() -> None:
    printing = [
        f"{file.name}:{node.lineno}"
        for file in product_files()
        if not file.name.startswith("broker/tools/cli/")
        for node in file.nodes
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "print"
    ]
    assert not printing


def test_only_start_task_creates_tasks() -> None:
    """It reports their crashes. Ruff cannot ban the method of a loop."""
    creating = [file.name for file in product_files() for node in file.nodes if creates_task(node)]
    assert creating == ["broker/event_loop/tasks.py"]


@pytest.mark.parametrize(
    ("code", "is_found"),
    [
        ("self._loop.create_task(work)", True),
        ("context.run(loop.create_task, work)", True),
        ("asyncio.Task(work)", True),
        ("Task(work)", True),
        ("task: asyncio.Task[None] = start_task(work, TaskKind.VITAL)", False),
    ],
)
def test_each_way_to_create_a_task_is_found(code, is_found) -> None:
    assert any(map(creates_task, ast.walk(ast.parse(code)))) == is_found


def creates_task(node: ast.AST) -> bool:
    if isinstance(node, ast.Call):
        return "Task" in (getattr(node.func, "attr", None), getattr(node.func, "id", None))
    return isinstance(node, ast.Attribute) and node.attr == "create_task"


def test_every_package_has_a_py_typed_marker() -> None:
    assert all((ROOT / package / "py.typed").exists() for package in PACKAGES)


def test_millstream_folder_links_to_every_package() -> None:
    links = {path.name: path.readlink().as_posix() for path in (ROOT / "millstream").iterdir() if path.is_symlink()}
    assert links == {package: f"../{package}" for package in PACKAGES[1:]}
