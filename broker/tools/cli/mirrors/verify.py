"""`millstream mirrors verify`: compares both sides of a mirror. The command reads both clusters itself."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import (
    MirrorStatus,
    describe_mirror,
    describe_mirrors,
    mirrored_topics,
    promoted_ends,
    sent_topics,
)
from millstream.broker.tools.cli.mirrors.create import connection_settings
from millstream.broker.tools.cli.mirrors.options import (
    BootstrapServer,
    ClusterConfig,
    Name,
    SourceConfig,
    Topics,
    end_with_differences,
)
from millstream.broker.tools.cli.options import DEFAULT_BOOTSTRAP, Json, connected
from millstream.broker.tools.cli.output import counted, progress_bar, show, show_json

if TYPE_CHECKING:
    from millstream.broker.extensions.mirrors.verify.comparison import Report
    from millstream.broker.operations.mirror_settings import MirrorSettings

# Prefixes of the settings of a mirror that say how to log in. Its status hides their secrets.
_LOGIN = ("security.protocol", "sasl.", "ssl.", "schema.registry.basic.")


def verify(
    name: Name,
    topics: Topics = ".*",
    sample: Annotated[
        int | None,
        typer.Option(
            "--sample",
            min=2,
            metavar="N",
            help="Compare only N ranges of 100 offsets in each partition: the first, the last, and random ones.",
        ),
    ] = None,
    command_config: SourceConfig = None,
    schema_registry: Annotated[
        str | None,
        typer.Option(
            "--schema-registry",
            metavar="URL",
            help="The schema registry of the other cluster, if it needs credentials: http://USER:PASSWORD@HOST:8081.",
        ),
    ] = None,
    bootstrap_server: BootstrapServer = DEFAULT_BOOTSTRAP,
    cluster_config: ClusterConfig = None,
    as_json: Json = False,
) -> None:
    """Compare both clusters: records, settings, groups, permissions and schemas. Nothing is changed.

    This command reads both clusters itself. If the other one needs TLS or SASL, give --command-config. The exit
    status is 0 if they are equal, 3 if they differ, and 1 if something could not be compared.

    \b
    Examples:
      millstream mirrors verify main
      millstream mirrors verify main --sample 10 --command-config client.properties
    """
    from millstream.broker.operations.mirror_settings import parse_settings
    from millstream.broker.text.patterns import name_matcher

    with connected(bootstrap_server, command_config=cluster_config) as own:
        status = describe_mirror(own, name)
        if parse_settings(_without_login(status)).mirror_merge:
            raise ClientError(
                f"{name} merges its records with those of other sites, so the two clusters are not meant to be equal. "
                f"`millstream mirrors sync {name}` checks that all records were sent"
            )
        if command_config is None and status.settings.get("security.protocol", "PLAINTEXT") != "PLAINTEXT":
            raise ClientError(f"{status.bootstrap_servers} needs TLS or a login: give --command-config")
        settings = parse_settings(_without_login(status) | connection_settings(command_config, schema_registry))
        with closing(Client(settings.bootstrap)) as other:
            report = _compare(status, settings, name_matcher(topics), sample, own, other)
    if as_json:
        show_json(msgspec.to_builtins(report))
    else:
        _show(report, "both sides" if sample is None else "the samples")
    if report.differences:
        end_with_differences(f"the clusters have {counted(len(report.differences), 'difference')}")
    if report.unchecked:
        raise ClientError("no difference was found, but not everything could be compared")


def _without_login(status: MirrorStatus) -> dict[str, str]:
    return {key: text for key, text in status.settings.items() if not key.startswith(_LOGIN)}


def _compare(
    status: MirrorStatus,
    settings: MirrorSettings,
    matches: Callable[[str], bool],
    sample: int | None,
    own: Client,
    other: Client,
) -> Report:
    from millstream.broker.extensions.mirrors.sync.schema_copies import registries_of
    from millstream.broker.extensions.mirrors.verify.comparison import Verifier

    try:
        cluster_id = other.metadata([]).cluster_id
    except ClientError as error:
        raise ClientError(f"the other cluster cannot be read from here: {error}") from None
    if status.source_cluster_id and cluster_id != status.source_cluster_id:
        raise ClientError(f"from here, {status.bootstrap_servers} leads to another cluster than for the nodes")
    source, target = (own, other) if settings.mirror_direction == "out" else (other, own)
    names = [name for name in _originals(status, settings, source, target) if matches(settings.target_name(name))]
    if not names:
        raise ClientError("no topic of the source matches, so there is nothing to compare")
    promoted = promoted_ends(topic for topic in status.topics if matches(topic.name))
    verifier = Verifier(status.name, settings, names, promoted, source, target)
    with progress_bar("Comparing partitions", total=None) as advance:
        verifier.check_records(sample, advance)
    verifier.check_the_rest(registries_of(settings, own) if settings.schema_registry_url else None)
    return verifier.report


def _originals(status: MirrorStatus, settings: MirrorSettings, source: Client, target: Client) -> list[str]:
    """The source's topics that this mirror should copy.

    Topics that another mirror has brought to the source are left out if this mirror does not pass them on."""
    copies, target_id = mirrored_topics(source) or {}, target.metadata([]).cluster_id
    if settings.mirror_direction == "out":
        left_out, copied = set(copies), set()
    else:
        left_out = {name for name, origin in copies.items() if origin == target_id}
        left_out |= sent_topics(describe_mirrors(target), status.source_cluster_id)
        # A topic with a copy counts, even if the source does not show it any more.
        copied = {settings.source_name(topic.name) for topic in status.topics}
    names = [topic.name or "" for topic in source.retry(lambda: source.metadata(None)).topics if not topic.is_internal]
    return sorted((set(filter(settings.includes_topic, names)) - left_out) | copied)


def _show(report: Report, what: str) -> None:
    for title, remarks in (
        ("Differs", report.differences),
        ("Differs on purpose", report.excluded),
        ("Left out", report.left_out),
        ("Not compared", report.unchecked),
    ):
        show(*(each.sentence(title) for each in remarks))
    compared = f"{counted(report.records, 'record')} in {counted(report.partitions, 'partition')}"
    equal = f"Apart from that, {what}" if report.excluded or report.left_out else what.capitalize()
    verdict = "" if report.differences or report.unchecked else f" {equal} are equal."
    show(f"Compared {compared}, and the offsets of {counted(report.groups, 'group')}.{verdict}")
