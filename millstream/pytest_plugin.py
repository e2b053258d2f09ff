"""The pytest plugin: Kafka for tests, started when the first test asks for it.

| fixture              | scope    | value                                                                      |
|----------------------|----------|----------------------------------------------------------------------------|
| `kafka_bootstrap`    | session  | the address of a node that all tests share                                 |
| `kafka_topic`        | function | the name of a new topic; `@pytest.mark.kafka_topic(partitions=3)`          |
| `kafka_group`        | function | the name of a consumer group that no other test uses                       |
| `kafka_prefix`       | function | a prefix for topics that the program names itself; they are deleted later  |
| `millstream`         | session  | the shared node as a `Cluster`: produce and read records, wait for groups  |
| `millstream_cluster` | function | three nodes of its own, for tests that end nodes                           |

`millstream_async` and `millstream_cluster_async` are the same clusters with coroutines as methods, for async tests.

The mark `millstream_reset` and the option --millstream-reset return the shared node to its set-up file before a test.
With `keep_topics=True` or --millstream-keep-topics, the reset empties the topics instead of deleting them.
With a fixed port, every test counts as a user of the shared node, because its clients need no fixture to find it.

The fixtures that have a cluster also name it in the environment, for the programs and commands that tests start.
For an application that reads its address at import, the setting `millstream_address_variables` names further
variables. They get the address before conftest.py is imported, so the shared node's port is reserved that early.

pytest imports this module in every run, so it imports the rest only when a fixture is used.
"""

from __future__ import annotations

import gc
import os
import re
import shutil
import sys
import uuid
import warnings
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from argparse import Namespace

    import pluggy

    from millstream.broker.tools.testing import Cluster, ClusterClient
    from millstream.broker.tools.testing.async_cluster import AsyncClusterClient
    from millstream.broker.tools.testing.fixture_topics import FixtureTopics

BOOTSTRAP_VARIABLE = "MILLSTREAM_BOOTSTRAP"
# The URLs of a running cluster's schema registry. `millstream cluster run` sets this and BOOTSTRAP_VARIABLE.
REGISTRY_VARIABLE = "SCHEMA_REGISTRY_URL"
# The directory of the cluster of `millstream cluster run`.
CLUSTER_VARIABLE = "MILLSTREAM_CLUSTER"
# How much of a test's name goes into the names of its topics and groups, which have at most 249 characters.
TEST_NAME_LENGTH_MAX = 100

# The parameters of each mark, in their order, with their types.
MARK_PARAMETERS: Mapping[str, Mapping[str, Any]] = {
    "kafka_topic": {"partitions": int, "replication_factor": int, "configs": Mapping},
    "millstream_cluster": {
        "nodes": int,
        "settings": Mapping,
        "restore": str | os.PathLike | None,
        "setup": str | os.PathLike | None,
        "shared_settings": bool,
        "port": int | None,
        "secure": bool,
    },
    "millstream_reset": {"enabled": bool, "keep_topics": bool},
}
# Settings that tell one node from another. Two clusters cannot share them.
OWN_SETTING = re.compile(r".*\.port|(advertised\.)?listeners|log\.dirs?|(node|broker)\.id|controller\.quorum\.voters")

# The environment at the start of pytest. Tests may change it before a fixture starts.
_environment = pytest.StashKey[Mapping[str, str]]()
# The names and values of the variables that came from the shell or from this plugin, and not from the suite.
_removable = pytest.StashKey[set[tuple[str, str]]]()
_failed = pytest.StashKey[bool]()
# The port that was reserved for the shared node, and the variables that have got its address before the first import.
_reserved_port = pytest.StashKey[int]()
_early_variables = pytest.StashKey[Mapping[str, str]]()
# The `client_settings` of the shared node.
_client_settings = pytest.StashKey[Mapping[str, str]]()
# Only exists if the shared node has started, and tests reset it.
_fixture_topics: pytest.StashKey[FixtureTopics] = pytest.StashKey()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("millstream").addoption(
        "--millstream-bootstrap",
        metavar="HOST:PORT",
        default=os.environ.get(BOOTSTRAP_VARIABLE),
        help=f"Use a running Kafka cluster instead of starting a node (also: {BOOTSTRAP_VARIABLE}).",
    )
    about = "Set-up file with the topics, groups and more that the tests begin with."
    parser.getgroup("millstream").addoption("--millstream-setup", metavar="FILE", help=about)
    parser.addini("millstream_setup", about)
    about = "Start the shared node on this port before the first test, for applications with a fixed address."
    parser.getgroup("millstream").addoption("--millstream-port", metavar="PORT", type=int, help=about)
    parser.addini("millstream_port", about)
    about = "Environment variables that get the shared node's address before your application is imported."
    parser.addini("millstream_address_variables", about, type="args")
    about = "Give the shared node TLS and a login. Clients get their settings from millstream.client_settings."
    parser.getgroup("millstream").addoption("--millstream-secure", action="store_true", help=about)
    parser.addini("millstream_secure", about, type="bool")
    about = "Return the shared node to its set-up file before each test that uses the node."
    parser.getgroup("millstream").addoption("--millstream-reset", action="store_true", help=about)
    parser.addini("millstream_reset", about, type="bool")
    about = "Like --millstream-reset, but empty the topics instead of deleting them, and keep the schemas."
    parser.getgroup("millstream").addoption("--millstream-keep-topics", action="store_true", help=about)
    parser.addini("millstream_keep_topics", about, type="bool")


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None, object, None]:
    """Note the shell's variables, before conftest.py and plugins such as pytest-env add theirs."""
    early_config.stash[_removable] = set(os.environ.items())
    yield


@pytest.hookimpl(specname="pytest_load_initial_conftests")
def pytest_set_address_before_conftests(early_config: pytest.Config) -> None:
    """Set the variables of millstream_address_variables, after plugins such as pytest-env have set theirs."""
    _set_address_variables(early_config, early_config.known_args_namespace)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """A worker of pytest-xdist inherits the suite's variables together with those of the shell."""
    node.workerinput["millstream_of_suite"] = [name for name, _ in os.environ.items() - node.config.stash[_removable]]


def pytest_configure(config: pytest.Config) -> None:
    if _early_variables in config.stash:
        os.environ.update(config.stash[_early_variables])  # conftest.py may have loaded a `.env` file over them
    else:
        _set_address_variables(config, config.option)  # conftest.py may have loaded this plugin
    config.stash[_environment] = dict(os.environ)
    of_suite = getattr(config, "workerinput", {}).get("millstream_of_suite", ())
    inherited = config.stash.get(_removable, os.environ.items())
    config.stash[_removable] = {(name, value) for name, value in inherited if name not in of_suite}
    for marker in (
        "kafka_topic(partitions=1, replication_factor=-1, configs={}): the topic of the fixture kafka_topic",
        "millstream_cluster(nodes=3, settings={}, restore=None, setup=None, shared_settings=False, port=None, "
        "secure=False): the cluster of that fixture",
        "millstream_reset(enabled=True, keep_topics=False): return the shared node to its set-up file before the test",
    ):
        config.addinivalue_line("markers", marker)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pluggy.Result[pytest.TestReport], None]:
    """Add the last lines of the nodes' logs to the report of a failed test."""
    outcome = yield
    report = outcome.get_result()
    testing = sys.modules.get("millstream.broker.tools.testing")
    if testing is None or not report.failed:
        return
    item.stash[_failed] = True
    names = {}
    for name, value in getattr(item, "funcargs", {}).items():
        cluster = value.cluster if isinstance(value, testing.AsyncCluster) else value
        if isinstance(cluster, testing.Cluster):
            names[cluster] = name
    for cluster, name in names.items():
        report.sections.append((f"end of the logs of {name}", cluster.log_tail()))


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, pluggy.Result[Any], None]:
    """Note the topics that fixtures create for more than one test."""
    stash = request.config.stash
    is_wide = fixturedef.scope != "function"
    former = stash.get(_fixture_topics, None)
    before = former.present() if is_wide and former is not None else None
    outcome = yield
    if not is_wide or outcome.excinfo is not None:
        return
    if fixturedef.argname == "millstream":
        _watch_topics(request, outcome.get_result())
    elif (topics := stash.get(_fixture_topics, None)) is not None:
        name = fixturedef.argname
        topics.began(name, before if topics is former else topics.first)
        fixturedef.addfinalizer(lambda: topics.ended(name))


def _watch_topics(request: pytest.FixtureRequest, shared: object) -> None:
    has_marks = any(item.get_closest_marker("millstream_reset") for item in request.session.items)
    if has_marks or _is_on(request.config, "millstream_reset"):
        from millstream.broker.tools.testing import Cluster
        from millstream.broker.tools.testing.fixture_topics import FixtureTopics

        if isinstance(shared, Cluster):
            request.config.stash[_fixture_topics] = FixtureTopics(shared)


@pytest.fixture(scope="session", autouse=True)
def _millstream_has_fixed_port(request: pytest.FixtureRequest, millstream_port: int | None) -> bool:
    """Start a shared node that has a fixed port, before the suite's own fixtures connect to that port."""
    if millstream_port:
        request.getfixturevalue("millstream")
    return bool(millstream_port)


@pytest.fixture(autouse=True)
def _millstream_marks(request: pytest.FixtureRequest, _millstream_has_fixed_port: bool) -> Iterator[None]:
    """Reset the shared node, before the test's own fixtures use it. Afterwards, warn of marks that had no effect."""
    if _wants_reset(request, _millstream_has_fixed_port):
        _reset(request)
    yield
    for mark in request.node.own_markers:
        if mark.name in ("kafka_topic", "millstream_cluster") and mark.name not in request.fixturenames:
            _warn(f"the mark {mark.name} has no effect, because the test does not use the fixture {mark.name}")


@pytest.fixture(scope="session")
def millstream_settings() -> Mapping[str, object]:
    """Broker settings of the shared node. Override this fixture to change them."""
    return {}


@pytest.fixture(scope="session")
def millstream_backup() -> str | os.PathLike[str] | None:
    """The backup that the shared node begins with. Override this fixture to test with real data."""
    return None


@pytest.fixture(scope="session")
def millstream_setup(pytestconfig: pytest.Config) -> str | os.PathLike[str] | None:
    """The set-up file of all clusters: from --millstream-setup, or from millstream_setup in pytest's settings."""
    if option := pytestconfig.getoption("--millstream-setup"):
        return pytestconfig.invocation_params.dir / str(option)
    if setting := pytestconfig.getini("millstream_setup"):
        return (pytestconfig.inipath.parent if pytestconfig.inipath else pytestconfig.rootpath) / str(setting)
    return None


@pytest.fixture(scope="session")
def millstream_port(pytestconfig: pytest.Config) -> int | None:
    """The port of the shared node: from --millstream-port, or from millstream_port in pytest's settings."""
    configured = _configured_port(pytestconfig.getoption("--millstream-port"), pytestconfig)
    return configured or pytestconfig.stash.get(_reserved_port, None)


@pytest.fixture(scope="session")
def millstream_secure(pytestconfig: pytest.Config) -> bool:
    """Whether the shared node has TLS and a login: from --millstream-secure, or millstream_secure in the settings."""
    return _is_on(pytestconfig, "millstream_secure")


@pytest.fixture(scope="session")
def millstream(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    millstream_settings: Mapping[str, object],
    millstream_backup: str | os.PathLike[str] | None,
    millstream_setup: str | os.PathLike[str] | None,
    millstream_port: int | None,
    millstream_secure: bool,
) -> Iterator[ClusterClient]:
    """One node that all tests share, or the running cluster that --millstream-bootstrap names."""
    from millstream.broker.tools.testing import Cluster, ClusterError
    from millstream.broker.tools.testing.environment import set_environment

    bootstrap = request.config.getoption("--millstream-bootstrap")
    if bootstrap:
        if millstream_port and not bootstrap.partition(",")[0].endswith(f":{millstream_port}"):
            # The application would reach whichever cluster has that port.
            raise ClusterError(_cannot_apply("millstream_port", bootstrap))
        with _running_cluster(request.config, bootstrap, millstream_settings, millstream_setup) as client:
            if millstream_secure and "security.protocol" not in client.client_settings:
                raise ClusterError(_cannot_apply("millstream_secure", bootstrap))
            _require_early_address(request.config, client)
            request.config.stash[_client_settings] = client.client_settings
            if millstream_backup is not None:
                if isinstance(client, Cluster):
                    raise ClusterError(_cannot_apply("millstream_backup", bootstrap))
                _warn(_cannot_apply("millstream_backup", bootstrap))
            if millstream_setup is not None:
                from millstream.broker.tools.testing.running_setup import apply_to_running

                apply_to_running(millstream_setup, client)
            with pytest.MonkeyPatch.context() as patch:
                set_environment(patch, client, request.config.stash[_removable])
                yield client
        return
    directory = tmp_path_factory.mktemp("millstream")
    cluster = Cluster(
        settings=millstream_settings,
        directory=directory,
        restore=millstream_backup,
        setup=millstream_setup,
        port=millstream_port,
        secure=millstream_secure,
    )
    try:
        cluster.start()
    except ClusterError as error:
        if millstream_port and _reserved_port not in request.config.stash and _worker_count(request.config) > 1:
            error.add_note("Each worker starts a node, but only one can have the port: run pytest without -n.")
        raise
    request.config.stash[_client_settings] = cluster.client_settings
    with cluster, pytest.MonkeyPatch.context() as patch:
        _require_early_address(request.config, cluster)
        set_environment(patch, cluster, request.config.stash[_removable])
        yield cluster
    if not request.session.testsfailed:
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture(scope="session")
def millstream_async(millstream: ClusterClient) -> AsyncClusterClient[Any]:
    """The fixture `millstream` for async tests: `await millstream_async.wait_for_records("orders")`."""
    from millstream.broker.tools.testing.async_cluster import with_coroutines

    return with_coroutines(millstream)


@pytest.fixture(scope="session")
def kafka_bootstrap(millstream: ClusterClient) -> str:
    """The address of Kafka. Override this fixture to test with another cluster."""
    return millstream.bootstrap


@pytest.fixture(scope="session")
def _kafka(kafka_bootstrap: str, pytestconfig: pytest.Config) -> Iterator[ClusterClient]:
    from millstream.broker.tools.testing import ClusterClient

    login = dict(pytestconfig.stash.get(_client_settings, {}))
    is_shared = login.pop("bootstrap.servers", None) == kafka_bootstrap
    client = ClusterClient(kafka_bootstrap, login=login if is_shared else None)
    yield client
    client.close()


@pytest.fixture
def kafka_topic(request: pytest.FixtureRequest, _kafka: ClusterClient) -> Iterator[str]:
    """The name of a new topic. It is deleted after the test."""
    topic = _unique_name(request)
    _kafka.create_topic(topic, **_options_of_mark(request, "kafka_topic"))
    yield topic
    _delete_topics(_kafka, lambda name: name == topic)


@pytest.fixture
def kafka_group(request: pytest.FixtureRequest) -> str:
    """The name of a consumer group that no other test uses, so no test waits for the members of another."""
    return _unique_name(request)


@pytest.fixture
def kafka_prefix(request: pytest.FixtureRequest, _kafka: ClusterClient) -> Iterator[str]:
    """A prefix for names that the tested program chooses itself. Topics that begin with it are deleted afterwards."""
    prefix = f"{_unique_name(request)}."
    yield prefix
    _delete_topics(_kafka, lambda name: name.startswith(prefix))


@pytest.fixture
def millstream_cluster(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    millstream_setup: str | os.PathLike[str] | None,
    millstream_settings: Mapping[str, object],
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[Cluster]:
    """Three nodes for one test, which may end them."""
    from millstream.broker.tools.testing import Cluster
    from millstream.broker.tools.testing.environment import set_environment

    directory = tmp_path_factory.mktemp("millstream")
    options = {"nodes": 3, "setup": millstream_setup, **_options_of_mark(request, "millstream_cluster")}
    for name in ("restore", "setup"):
        # An earlier fixture may have changed the working directory.
        if options.get(name) is not None and not os.path.exists(options[name]):
            options[name] = request.config.invocation_params.dir / options[name]
    if options.pop("shared_settings", False):
        shared = {key: value for key, value in (millstream_settings or {}).items() if not OWN_SETTING.fullmatch(key)}
        options["settings"] = {**shared, **(options.get("settings") or {})}
    with Cluster(**options, directory=directory) as cluster:
        if "millstream" not in request.fixturenames:
            set_environment(monkeypatch, cluster, request.config.stash[_removable])
        yield cluster
    if not request.node.stash.get(_failed, False):
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture
def millstream_cluster_async(millstream_cluster: Cluster) -> AsyncClusterClient[Any]:
    """The fixture `millstream_cluster` for async tests: `await millstream_cluster_async.kill(2)`."""
    from millstream.broker.tools.testing.async_cluster import with_coroutines

    return with_coroutines(millstream_cluster)


def _set_address_variables(config: pytest.Config, options: Namespace) -> None:
    names = " ".join(config.getini("millstream_address_variables")).replace(",", " ").split()
    if not names:
        return
    address = options.millstream_bootstrap
    if not address:
        port = _configured_port(options.millstream_port, config)
        if port is None:
            from millstream.broker.platform.ports import reserve_port

            reservation = reserve_port(0)
            config.add_cleanup(reservation.close)
            port = config.stash[_reserved_port] = reservation.port
        address = f"127.0.0.1:{port}"
    config.stash[_early_variables] = dict.fromkeys(names, address)
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    for name in names:
        patch.setenv(name, address)


def _configured_port(option: int | None, config: pytest.Config) -> int | None:
    return int((config.getini("millstream_port") or 0) if option is None else option) or None


def _require_early_address(config: pytest.Config, cluster: ClusterClient) -> None:
    """Raises ClusterError if the application has got another address than that of the shared node."""
    from millstream.broker.tools.testing import ClusterError

    for name, address in config.stash.get(_early_variables, {}).items():
        if address != cluster.bootstrap:
            raise ClusterError(
                f"{name} was set to {address} before the fixtures ran, but the shared node is at {cluster.bootstrap}: "
                "with millstream_address_variables, choose a port only by the option or setting millstream_port"
            )


def _wants_reset(request: pytest.FixtureRequest, has_fixed_port: bool) -> bool:
    if request.node.get_closest_marker("millstream_reset") is not None:
        options = _options_of_mark(request, "millstream_reset")
        if unknown := options.keys() - MARK_PARAMETERS["millstream_reset"].keys():
            raise TypeError(f"the mark millstream_reset accepts only `enabled` and `keep_topics`, not {min(unknown)}")
        return bool(options.get("enabled", True))
    is_on = _is_on(request.config, "millstream_reset") or _is_on(request.config, "millstream_keep_topics")
    return is_on and (has_fixed_port or not {"millstream", "kafka_bootstrap"}.isdisjoint(request.fixturenames))


def _reset(request: pytest.FixtureRequest) -> None:
    from millstream.broker.tools.testing import ClusterClient

    shared, bootstrap = request.getfixturevalue("millstream"), request.getfixturevalue("kafka_bootstrap")
    cluster = shared if shared.bootstrap == bootstrap else ClusterClient(bootstrap)
    options = _options_of_mark(request, "millstream_reset")
    keep_topics = options.get("keep_topics", _is_on(request.config, "millstream_keep_topics"))
    if not keep_topics and (topics := request.config.stash.get(_fixture_topics, None)) is not None:
        if "keep_topics" not in options:
            topics.refuse_deletion(lambda fixture: _is_still_used(request, fixture))
        topics.forget()
    _release_failed_test()
    cluster.reset(keep_topics=keep_topics)


def _release_failed_test() -> None:
    """Free the variables of the last test if it has failed, which ends the clients that it could not close.

    pytest keeps them for a debugger, and would drop them only after the reset."""
    if hasattr(sys, "last_value"):
        for name in ("last_type", "last_value", "last_traceback", "last_exc"):
            vars(sys).pop(name, None)
        gc.collect()


def _is_still_used(request: pytest.FixtureRequest, fixture: str) -> bool:
    """Whether this test or a later one uses a fixture."""
    items = request.session.items
    return any(fixture in getattr(item, "fixturenames", ()) for item in items[items.index(request.node) :])


def _is_on(config: pytest.Config, name: str) -> bool:
    """Whether the command line or pytest's settings turn an option on."""
    return bool(config.getoption(name) or config.getini(name))


@contextmanager
def _running_cluster(
    config: pytest.Config, bootstrap: str, settings: Mapping[str, object], setup_file: str | os.PathLike[str] | None
) -> Iterator[ClusterClient]:
    from millstream.broker.tools.testing import ClusterClient
    from millstream.broker.tools.testing.surrounding_cluster import SurroundingCluster

    environment = {**config.stash[_environment], **os.environ}
    cluster = SurroundingCluster.at(bootstrap, environment.get(CLUSTER_VARIABLE))
    if cluster is None:
        if settings:
            _warn(_cannot_apply("millstream_settings", bootstrap))
        with closing(ClusterClient(bootstrap, environment.get(REGISTRY_VARIABLE, ""))) as client:
            yield client
        return
    cluster.setup_file = None if setup_file is None else os.path.abspath(setup_file)
    cluster.worker_count = _worker_count(config)
    with cluster.configured(settings or {}, _warn), closing(cluster):
        yield cluster


def _cannot_apply(name: str, bootstrap: str) -> str:
    return (
        f"{name} cannot apply, because the cluster at {bootstrap} is already running: remove it, or run pytest without "
        f"`millstream cluster run`, --millstream-bootstrap and {BOOTSTRAP_VARIABLE}"
    )


def _worker_count(config: pytest.Config) -> int:
    """The number of processes that run the tests. pytest-xdist tells it to each worker."""
    return int(getattr(config, "workerinput", {}).get("workercount", 1))


def _options_of_mark(request: pytest.FixtureRequest, name: str) -> dict[str, Any]:
    marker, types = request.node.get_closest_marker(name), MARK_PARAMETERS[name]
    if marker is None:
        return {}
    given = zip(types, marker.args, strict=False)
    options = {key: value for key, value in given if isinstance(value, types[key]) and key not in marker.kwargs}
    if len(options) < len(marker.args):
        raise TypeError(f"an argument of the mark {name} does not fit: it takes {', '.join(types)}, in this order")
    return {**options, **marker.kwargs}


def _warn(text: str) -> None:
    """Add a warning to pytest's summary. It fails no test, even with `-W error`."""
    with warnings.catch_warnings(action="always"):
        warnings.warn(pytest.PytestWarning(text), stacklevel=2)


def _delete_topics(kafka: ClusterClient, is_chosen: Callable[[str], bool]) -> None:
    for topic in filter(is_chosen, kafka.topics()):
        kafka.delete_topic(topic)


def _unique_name(request: pytest.FixtureRequest) -> str:
    """The test's name in characters that topics may have, and a random part."""
    name = re.sub(r"[^a-zA-Z0-9._-]+", "-", request.node.name)[:TEST_NAME_LENGTH_MAX].strip("-")
    return f"{name}-{uuid.uuid4().hex[:8]}"
