"""Fixtures for the tests of all packages."""

from __future__ import annotations

import functools
import gc
import math
import os
import random
import signal
import subprocess
import sys
import uuid
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import IO, Any

import pytest
import typer.main
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from support.folder_times import FolderTimes
from support.network.own_network import is_in_own_network, run_in_own_network
from support.processes.broker_process import BrokerProcess, StartBroker, destroy_unused_clients
from support.processes.broker_starter import BrokerStarter, RunningProcess, broker_starter
from support.processes.node_logs import node_logs
from support.selection import TESTS, QuickTests, SoakTests
from support.skips import StrictSkips, allowed_skips

from millstream.broker.platform.cores import usable_cores
from millstream.broker.tools.testing import cluster as public_cluster
from millstream.broker.tools.testing import host_process

# The tests start hundreds of Python processes. Compile each module only once, whatever the environment says.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# The time of an example depends on the computer and its load, so there is no deadline.
settings.register_profile("default", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("fast", settings.get_profile("default"), max_examples=25)
# For `scripts/soak all properties`. Its examples are seeded, so a failure can be repeated.
settings.register_profile("thorough", settings.get_profile("default"), max_examples=300, derandomize=True)
settings.load_profile("default")

# Tests run thousands of commands in their own process. Typer would inspect all options again for each of them.
typer.main.get_command = functools.cache(typer.main.get_command)

# A shell starts background jobs with SIGINT ignored, and their children inherit that. Tests send SIGINT to brokers.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Tests in these folders start processes or simulate whole clusters. Other slow tests are marked where they are defined.
SLOW_FOLDERS = {
    "clients",
    "cluster",
    "distribution",
    "examples",
    "faults",
    "growth",
    "platforms",
    "simulation",
    "toolchains",
    "workloads",
}
# Here `millstream.Cluster` starts a new Python, as it does for users. For other tests, `BrokerStarter` forks its host.
WITH_NEW_HOSTS = ("tests/broker/tools/testing/",)
FIXTURES_WITH_PROCESSES = {"broker", "start_broker"}
EXHAUSTIVE_MARKS = {"exhaustive", "toolchain", "timing", "own_network"}
# The folders whose tests all have the other mark of such an expression. They are not imported: that takes seconds.
OMITTED_FOLDERS = {"not slow": SLOW_FOLDERS, "not exhaustive": {"toolchains"}}
QUICK_TESTS = QuickTests.read()
SOAK_TESTS = SoakTests.read()


def pytest_configure(config: pytest.Config) -> None:
    if _conditions(config) & {"quick", *OMITTED_FOLDERS}:
        settings.load_profile("fast")
    if "quick" in _conditions(config):
        # Otherwise each worker parses all of our modules, to use their constants in examples. That takes seconds.
        providers.is_local_module_file = lambda path: False
    if os.environ.get("TEST_FOLDER_TIMES"):
        config.pluginmanager.register(FolderTimes())
    if os.environ.get("CI") == "true":
        config.pluginmanager.register(StrictSkips(allowed_skips()))


def _conditions(config: pytest.Config) -> set[str]:
    """The parts of `-m "A and B"`. Other expressions have none."""
    expression = config.option.markexpr
    return set() if " or " in expression or "(" in expression else set(expression.split(" and "))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int | None:
    """Tests wait for other processes: the slow ones for a third of their time, the exhaustive ones for half of it.

    Other runs get the default, one worker for each core: their tests hardly wait, or judge CPU time."""
    conditions = _conditions(config)
    if "soak" in conditions or {"exhaustive", "not timing"} <= conditions:
        return 2 * usable_cores()
    return math.ceil(1.5 * usable_cores()) if "not exhaustive" in conditions else None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    conditions = _conditions(config)
    if "quick" in conditions and TESTS in collection_path.parents:
        return None if QUICK_TESTS.needs(collection_path) else True
    is_omitted = any(collection_path.name in OMITTED_FOLDERS.get(condition, ()) for condition in conditions)
    return True if is_omitted and collection_path.parent == TESTS else None


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """What the collection makes exists until the end, so the garbage collector need not visit it, now or later."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Each worker imports the files in another order, so that it finds most of them compiled by the others."""
    report = yield
    if _is_worker(collector.config) and isinstance(collector, pytest.Directory):
        random.Random().shuffle(report.result)
    return report


def _is_worker(config: pytest.Config) -> bool:
    return hasattr(config, "workerinput")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark slow, exhaustive, quick and soak tests. Every exhaustive test is also slow."""
    if _is_worker(config):
        items.sort(key=lambda item: item.path.parts)  # all workers must have the same order
    earlier_cases: Counter[str] = Counter()
    for item in items:
        folder = item.path.relative_to(TESTS).parts[0]
        marks = {mark.name for mark in item.iter_markers()}
        assert folder != "toolchains" or "toolchain" in marks, f"{item.nodeid} needs the mark `toolchain`"
        assert "soak" not in marks, f"{item.nodeid} sets the mark `soak`: make it exhaustive, and list it in soak.toml"
        if marks & EXHAUSTIVE_MARKS:
            item.add_marker(pytest.mark.exhaustive)
            item.add_marker(pytest.mark.slow)
        elif folder in SLOW_FOLDERS or FIXTURES_WITH_PROCESSES.intersection(getattr(item, "fixturenames", ())):
            item.add_marker(pytest.mark.slow)
        name, marks = item.nodeid.removeprefix("tests/"), {mark.name for mark in item.iter_markers()}
        if QUICK_TESTS.includes(name, marks):
            item.add_marker(pytest.mark.quick)
        function = name.partition("[")[0]
        if SOAK_TESTS.includes(name, marks, case_index=earlier_cases[function]):
            item.add_marker(pytest.mark.soak)
        earlier_cases[function] += 1


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not pyfuncitem.get_closest_marker("own_network") or is_in_own_network():
        return None
    run_in_own_network(pyfuncitem)
    return True


# The running test, if it is not marked as slow.
_fast_test: str | None = None
_start_host = host_process.start_host


def _fork_host(log: IO[bytes]) -> RunningProcess:
    return broker_starter().start_host(log)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    global _fast_test
    _fast_test = None if item.get_closest_marker("slow") else item.nodeid
    host_process.start_host = _start_host if item.nodeid.startswith(WITH_NEW_HOSTS) else _fork_host
    try:
        return (yield)
    finally:
        _fast_test = None
        if nextitem is not None and nextitem.path != item.path:
            # What outlives its file is a cache. The collections of later tests are much shorter without it.
            gc.collect()
            gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    """Fail a test during which a node has logged a traceback, unless it has called `node_logs.expect`."""
    node_logs.read()
    try:
        result = yield
    finally:
        tracebacks = node_logs.take_unexpected()
        if nextitem is None or nextitem.path != item.path:
            node_logs.stop_watching()
    if tracebacks:
        pytest.fail(f"nodes have logged {len(tracebacks)} tracebacks. The first is in {tracebacks[0]}", pytrace=False)
    return result


class _WatchedHost(host_process.HostProcess):
    def __init__(self, directory: Path, **options: Any) -> None:
        node_logs.watch(directory, "node-*/node.log")
        super().__init__(directory, **options)

    def close(self) -> None:
        node_logs.read()
        super().close()


public_cluster.HostProcess = _WatchedHost


def _only_in_slow_tests(start_process: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(start_process)
    def checked(*arguments: Any, **options: Any) -> Any:
        assert _fast_test is None, f"{_fast_test} starts a process: mark it with @pytest.mark.slow"
        return start_process(*arguments, **options)

    return checked


subprocess.Popen.__init__ = _only_in_slow_tests(subprocess.Popen.__init__)
BrokerStarter.start = _only_in_slow_tests(BrokerStarter.start)
BrokerStarter.start_host = _only_in_slow_tests(BrokerStarter.start_host)


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """One running broker for all tests of a module. Each test uses its own topics.

    PEER_BOOTSTRAP=host:port names a running Apache Kafka to test instead, to compare its behaviour.
    """
    peer_bootstrap = os.environ.get("PEER_BOOTSTRAP")
    if peer_bootstrap:
        yield BrokerProcess(Path(), port=int(peer_bootstrap.rpartition(":")[2]))
        return
    with BrokerProcess(tmp_path_factory.mktemp("broker")) as running:
        yield running


@pytest.fixture
def start_broker(tmp_path: Path) -> Iterator[StartBroker]:
    """Start brokers that a test may configure and kill. They are killed after the test."""
    if os.environ.get("PEER_BOOTSTRAP"):
        pytest.skip("needs a broker with its own settings, but PEER_BOOTSTRAP names a running one")
    started: list[BrokerProcess] = []

    def start(settings: dict[str, str] | None = None, *, name: str = "broker") -> BrokerProcess:
        process = BrokerProcess(tmp_path / name, settings)
        started.append(process)
        return process.start()

    yield start
    destroy_unused_clients()
    for process in started:
        if process.process is not None:
            process.kill()


@pytest.fixture
def topic(request: pytest.FixtureRequest) -> str:
    """A topic name that no other test uses. The topic is not created."""
    return f"{request.node.originalname[:80]}.{uuid.uuid4().hex[:8]}"
