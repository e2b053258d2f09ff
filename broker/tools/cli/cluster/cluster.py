"""`millstream cluster`: check a cluster and show its brokers, and run a local cluster."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import (
    BOOTSTRAP_VARIABLES,
    DEFAULT_BOOTSTRAP,
    DryRun,
    Json,
    NodeId,
    parse_settings,
)
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, say, show, show_json, show_rows, warn
from millstream.protocol import ApiKey

if TYPE_CHECKING:
    from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster

app = typer.Typer(
    cls=KafkaGroup,
    no_args_is_help=True,
    help="Start a local cluster, or check the health of a cluster and show its brokers.",
)

DATA_OPTION = typer.Option(
    "--data",
    "-d",
    envvar="MILLSTREAM_CLUSTER",
    metavar="DIRECTORY",
    help="Directory for the data, settings and logs of all nodes.",
)
Directory = Annotated[Path, DATA_OPTION]
DEFAULT_DIRECTORY = Path("cluster-data")
Settings = Annotated[
    list[str] | None,
    typer.Option("--set", "-s", metavar="KEY=VALUE", help="A setting for every node. Can be repeated."),
]
SetupFile = Annotated[
    str | None,
    typer.Option(
        "--setup",
        metavar="FILE",
        help="Set-up file that is applied before the cluster is ready. Default: KAFKA_SETUP_FILE.",
    ),
]
Secure = Annotated[bool, typer.Option("--secure", help="Use TLS and SASL, with new certificates and a new user.")]


@app.command("describe")
def describe(client: Client, as_json: Json = False) -> None:
    """Show the cluster id, the controller, and the brokers with their versions.

    The command connects to each advertised address, and warns if that fails. A broker has no version if it does not
    answer, or is not Millstream.

    \b
    Example:
      millstream cluster describe -b localhost:9092
    """
    from millstream.broker.client.releases import releases_of

    response = client.retry(lambda: client.metadata([]))
    listed = sorted(response.brokers, key=lambda broker: broker.node_id)
    releases = releases_of(client.bootstrap, [(broker.host, broker.port) for broker in listed])
    for broker, release in zip(listed, releases, strict=True):
        if isinstance(release, ClientError):
            say(f"Node {broker.node_id} cannot be reached from here at its advertised address: {release}")
    brokers = [
        {
            "node_id": broker.node_id,
            "host": broker.host,
            "port": broker.port,
            "rack": broker.rack,
            "controller": broker.node_id == response.controller_id,
            "version": release if isinstance(release, str) else None,
        }
        for broker, release in zip(listed, releases, strict=True)
    ]
    if as_json:
        show_json({"cluster_id": response.cluster_id, "controller_id": response.controller_id, "brokers": brokers})
        return
    show(f"Cluster {response.cluster_id}")
    columns = {"node_id": "NODE", "host": "HOST", "port": "PORT", "rack": "RACK", "controller": "CONTROLLER"}
    show_rows(brokers, columns={**columns, "version": "VERSION"}, as_json=False)


@app.command("id")
def cluster_id(client: Client) -> None:
    """Print the cluster id.

    \b
    Example:
      millstream cluster id
    """
    show(f"Cluster ID: {client.retry(lambda: client.metadata([])).cluster_id}")


@app.command("health")
def health(client: Client, as_json: Json = False) -> None:
    """Check the nodes, the controllers and the replicas of all partitions.

    The exit code is 0 if nothing needs attention, and 1 otherwise. Each partition is listed once, under its worst
    problem. An unfinished upgrade and conflicting settings are shown, but do not change the exit code.

    \b
    Examples:
      millstream cluster health -b localhost:9092
      millstream cluster health --json
    """
    from millstream.broker.tools.cli.cluster.findings import check_health

    found = check_health(client)
    lines = [f"  {each.text}" for each in found.findings]
    if as_json:
        show_json(found.as_json())
    elif not found.is_healthy:
        show(f"Cluster {found.cluster_id} needs attention.", *lines)
    else:
        nodes, partitions = counted(len(found.nodes), "node"), counted(found.partition_count, "partition")
        show(f"Cluster {found.cluster_id} is healthy: {nodes}, {partitions}.", *lines)
    for note in () if as_json else found.notes:
        say(note)
    if not found.is_healthy:
        raise typer.Exit(1)


@app.command("api-versions")
def api_versions(
    client: Client,
    node: Annotated[int | None, typer.Option("--node", "-n", help="Id of the broker. Default: any broker.")] = None,
    as_json: Json = False,
) -> None:
    """Show the APIs and versions that a broker supports.

    \b
    Example:
      millstream cluster api-versions --json
    """
    connection = client.any() if node is None else client.broker(node)
    ranges = connection.api_versions
    names = {int(key): key.name for key in ApiKey}
    rows = [
        {"key": key, "api": names.get(key, "unknown"), "min": ranges[key][0], "max": ranges[key][1]}
        for key in sorted(ranges)
    ]
    show_rows(rows, columns={"key": "KEY", "api": "API", "min": "MIN", "max": "MAX"}, as_json=as_json)


@app.command("unregister", cls=KafkaCommand)
def unregister(
    client: Client,
    node: NodeId,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Remove the node even if it has the only replica of a partition.")
    ] = False,
    dry_run: DryRun = False,
) -> None:
    """Remove the registration of a node that you have stopped permanently.

    Before you stop it, run `millstream partitions drain`.

    \b
    Example:
      millstream cluster unregister 3
    """
    from millstream.broker.operations.moves import plan_unregistration
    from millstream.broker.tools.cli.plans import obtain_consent, show_dry_run

    plan = plan_unregistration(client, node)
    if dry_run:
        show_dry_run(plan)
        return
    obtain_consent(plan, yes=accept_loss or bool(current_tool()), option="--accept-loss")
    plan.apply(client)
    say(f"Node {node} was removed from the cluster.")


@app.command("start")
def start(
    nodes: Annotated[int, typer.Option("--nodes", "-n", min=1, max=99, help="Number of nodes.")] = 3,
    data: Directory = DEFAULT_DIRECTORY,
    port: Annotated[
        int,
        typer.Option(
            "--port",
            min=1,
            max=65000,
            help="Port of the first broker. The other brokers, and then the controllers, use the ports after it.",
        ),
    ] = 9092,
    settings: Settings = None,
    setup: SetupFile = None,
    secure: Secure = False,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print one line of JSON when the cluster is ready, instead of text.")
    ] = False,
) -> None:
    """Run a cluster on this machine until Ctrl-C, and show its state.

    With three or more nodes, topics have three replicas, and a record with acks=all is on at least two of them before
    it is acknowledged. To test failures, type a command such as kill 2, or run millstream cluster kill 2 in another
    terminal.

    \b
    Examples:
      millstream cluster start
      millstream cluster start --nodes 5 --data /var/tmp/five --set num.partitions=6
      millstream cluster start --secure
      millstream cluster start --setup millstream.yaml
    """
    # Imported before the nodes are forked, so that it is loaded once for all of them.
    import millstream.broker.node.node  # noqa: F401
    from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
    from millstream.broker.tools.cli.cluster.main_loops import HELP, Console, wake_on_signals

    wanted = _node_settings(settings, setup)
    wake = wake_on_signals()
    cluster = LocalCluster(
        data,
        node_count=nodes,
        first_port=port,
        settings=wanted,
        interrupt=wake,
        is_secure=secure,
        has_console=True,
    )
    warn(*cluster.warnings)
    console = Console(cluster, reads_terminal=sys.stdin.isatty())
    try:
        cluster.start(cluster.node_ids)
        console.listen_at_address()
        if as_json:
            show_json(_ready_as_json(cluster))
        else:
            _print_ready(cluster, data, HELP)
        sys.stdout.flush()
        console.run(wake)
    finally:
        console.close()
        say("Stopping all nodes ...")
        cluster.stop(cluster.node_ids)
        cluster.close()


def _ready_as_json(cluster: LocalCluster) -> dict[str, object]:
    """The connection details that `--json` prints when the cluster is ready."""
    ready: dict[str, object] = {"bootstrap": cluster.bootstrap, "nodes": cluster.node_ids}
    if cluster.security is not None:
        ready["command_config"] = str(cluster.security.client_settings)
    if cluster.schema_registry:
        ready["schema_registry"] = cluster.schema_registry
    if cluster.consoles:
        ready["console"] = cluster.consoles[0]
    return ready


def _print_ready(cluster: LocalCluster, data: Path, commands: str) -> None:
    """Print what a person needs to use the cluster."""
    count = len(cluster.node_ids)
    ready = "One node is" if count == 1 else f"{count} nodes are"
    print(f"{ready} ready.\n  bootstrap   {cluster.bootstrap}\n  data        {data.resolve()}")
    if cluster.consoles:
        login = "" if cluster.security is None else "  (log in with the user and password below)"
        print(f"  console     {'  '.join(cluster.consoles)}{login}")
    if cluster.schema_registry:
        print(f"  schemas     {cluster.schema_registry}")
    if sys.stdin.isatty():
        print(f"  commands    {commands}")
    if cluster.security is not None:
        path = cluster.security.client_settings
        print(f"  clients     need these settings ({path}):\n\n{path.read_text()}")


@app.command("run", context_settings={"allow_interspersed_args": False})
def run(
    command: Annotated[list[str], typer.Argument(metavar="COMMAND", help="The command and its arguments.")],
    nodes: Annotated[int, typer.Option("--nodes", "-n", min=1, max=99, help="Number of nodes.")] = 1,
    port: Annotated[
        int,
        typer.Option(
            "--port",
            min=0,
            max=65535,
            help="Port of the first broker. The other brokers use the ports after it. 0 means any free ports.",
        ),
    ] = 0,
    settings: Settings = None,
    setup: SetupFile = None,
    secure: Secure = False,
) -> None:
    """Run a command with a cluster of its own, for example the tests of a program.

    The command finds the address in KAFKA_BOOTSTRAP_SERVERS. It can run millstream cluster reset, millstream cluster
    kill 2 and millstream faults without further options. The exit code is that of the command.

    ACLs in the set-up file imply --secure. The folder MILLSTREAM_USERS then has each user's client settings.

    \b
    Examples:
      millstream cluster run --setup millstream.yaml -- npm test
      millstream cluster run --nodes 3 -- mvn -q test
      millstream cluster run --port 9092 -- go test -count=1 ./...
    """
    # Imported before the nodes are forked, so that it is loaded once for all of them.
    import millstream.broker.node.node  # noqa: F401
    from millstream.broker.tools.cli.cluster.main_loops import run_with_cluster

    wanted = _node_settings(settings, setup)
    raise typer.Exit(run_with_cluster(command, nodes=nodes, port=port, settings=wanted, is_secure=secure))


@app.command("reset")
def reset(
    keep_topics: Annotated[
        bool, typer.Option("--keep-topics", help="Empty the topics instead of deleting them, and keep the schemas.")
    ] = False,
    data: Directory = DEFAULT_DIRECTORY,
) -> None:
    """Return the cluster of `millstream cluster run` to its set-up file, or make it empty.

    Tests call it inside that command. It removes all faults, starts the nodes that have ended, and deletes what the
    tests have added. It refuses every other cluster.

    \b
    Example:
      millstream cluster run -- sh -c './first-test && millstream cluster reset --keep-topics && ./second-test'
    """
    import json

    from millstream.broker.client.control_socket import NotRunning, send_command

    try:
        answer = send_command(data, json.dumps({"command": "reset", "keep_topics": keep_topics}))
    except NotRunning:
        raise ClientError("nothing is reset: this command works only inside `millstream cluster run`") from None
    if not answer:
        raise ClientError("`millstream cluster run` has ended during the reset")
    if error := json.loads(answer).get("error"):
        raise ClientError(error)
    say("The cluster was reset.")


def _node_settings(settings: list[str] | None, setup: str | None) -> dict[str, str]:
    """The settings for all nodes, from the options and the environment.

    Only the environment variables about the set-up file are used: the others would describe a single node."""
    from millstream.broker.config.node_settings import SETUP_FILE, SETUP_KEYS
    from millstream.broker.config.startup_sources import variable_of_key

    found = {key: value for key in SETUP_KEYS if (value := os.environ.get(variable_of_key(key)))}
    return found | parse_settings(settings or [], option="--set") | ({} if setup is None else {SETUP_FILE: setup})


def _directory_without_option() -> Path:
    """./cluster-data if it exists. Otherwise the control directory of the cluster at the bootstrap address, if any."""
    from millstream.broker.tools.cli.cluster.by_address import directory_of_address, is_private

    if os.path.lexists(DEFAULT_DIRECTORY):
        return DEFAULT_DIRECTORY
    bootstrap = next(filter(None, map(os.environ.get, BOOTSTRAP_VARIABLES)), DEFAULT_BOOTSTRAP)
    directory = directory_of_address(bootstrap)
    return directory if is_private(directory) else DEFAULT_DIRECTORY


def _command(name: str, help: str) -> None:
    which = (
        "The cluster must be running with `millstream cluster start` or `run`. Without --data, it is that in "
        f"./cluster-data. If there is no such directory, it is that at {DEFAULT_BOOTSTRAP} or KAFKA_BOOTSTRAP_SERVERS."
    )

    @app.command(name, short_help=help, help=f"{help} {which}")
    def command(node: NodeId, data: Annotated[Path | None, DATA_OPTION] = None) -> None:
        from millstream.broker.client.control_socket import send_command

        print(send_command(data or _directory_without_option(), f"{name.removesuffix('-node')} {node}"))


_command("kill", "Kill a node immediately (SIGKILL).")
_command("stop", "Shut down a node (SIGTERM).")
_command("pause", "Suspend a node's process (SIGSTOP), as if it were hanging.")
_command("resume", "Resume a paused node.")
_command("start-node", "Start a stopped or killed node again.")
