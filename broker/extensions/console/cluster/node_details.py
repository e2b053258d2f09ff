"""One node: its disk, its largest partitions and its settings."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from heapq import heapify, heappop

from millstream.broker.client.configs import SOURCES, is_set
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.cluster.cluster_views import SettingView
from millstream.broker.extensions.console.cluster.node_settings import ALL_NODES, THIS_NODE
from millstream.broker.extensions.console.gateway.nodes import DESCRIBE_LOG_DIRS_VERSION, ask_nodes
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_NODE_SETTINGS
from millstream.broker.extensions.console.gateway.totals import NOT_REACHABLE, NodeView, with_disk
from millstream.broker.extensions.console.gateway.visitor import Visitor, check
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    UNKNOWN,
    button,
    fact_list,
    folded,
    item_page,
    labelled,
    number,
    problems,
    select,
    setting_texts,
    size,
    table,
    titled,
)
from millstream.broker.extensions.console.topics.settings import DEFAULT_BUTTON, setting_form, settings_section
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.network import PeerConnection
from millstream.broker.platform.data_directory import disk_space
from millstream.broker.security import DESCRIBE_CLUSTER, DESCRIBE_TOPIC
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
)
from millstream.protocol.messages.replicas import DescribeLogDirsRequest, DescribeLogDirsResponse

DESCRIBE_CONFIGS_VERSION = 4
PARTITIONS_SHOWN = 50
# A replica as (negated size in bytes, topic, partition). The negation puts the largest replica first in a heap.
_Stored = tuple[int, str, int]
# The value of the form field `for` that removes a setting, by the source of the setting.
_SET_FOR = {SOURCES[ConfigSource.DYNAMIC_BROKER]: THIS_NODE, SOURCES[ConfigSource.DYNAMIC_DEFAULT_BROKER]: ALL_NODES}
HIDDEN = "(hidden)"


@dataclass(frozen=True, slots=True)
class StoredPartition:
    """The size of one replica. `share` is its part of all data on the node."""

    topic: str
    partition: int
    size_bytes: int
    share: float


@dataclass(frozen=True, slots=True)
class NodeSetting(SettingView):
    """One setting of a node. `source` says where the value was set. Settings that need a restart are `read_only`."""

    source: str
    read_only: bool
    documentation: str


@dataclass(slots=True)
class NodeDetails:
    """What the page of a node shows.

    `partitions` are the largest ones that the visitor may see. Sizes are None if the node did not answer. `notes` say
    what is missing."""

    node: NodeView
    rack: str | None
    directory: str = ""
    data_bytes: int | None = None
    partition_count: int | None = None
    partitions: list[StoredPartition] = field(default_factory=list)
    settings: list[NodeSetting] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


async def node_details(visitor: Visitor, node: NodeView, slices: Slices) -> NodeDetails:
    """Read the disk usage, partitions and settings of a node.

    Raises HttpError if the visitor may describe neither the cluster nor the node's settings."""
    may_see_settings = visitor.may(DESCRIBE_NODE_SETTINGS)
    if not may_see_settings:
        visitor.require(DESCRIBE_CLUSTER)
    view = NodeDetails(node, visitor.view.brokers[node.node_id].rack)

    async def ask(node_id: int, peer: PeerConnection) -> None:
        if visitor.may(DESCRIBE_CLUSTER):
            if node_id == visitor.view.node_id:
                stored = await slices.run(_stored_here(view, visitor))
            else:
                response = await peer.send(
                    DescribeLogDirsRequest(topics=None),
                    DescribeLogDirsResponse,
                    version=DESCRIBE_LOG_DIRS_VERSION,
                    timeout_ms=TIMEOUT_MS,
                    slices=slices,
                )
                stored = await slices.run(_stored_there(view, response))
            await slices.run(_add_partitions(visitor, view, stored))
        if may_see_settings:
            resource = DescribeConfigsResource(resource_type=ResourceType.BROKER, resource_name=str(node_id))
            request = DescribeConfigsRequest(resources=[resource], include_synonyms=True, include_documentation=True)
            described = await peer.send(
                request, DescribeConfigsResponse, version=DESCRIBE_CONFIGS_VERSION, timeout_ms=TIMEOUT_MS, slices=slices
            )
            view.settings = _settings(described)

    if node.state == NOT_REACHABLE:
        view.notes.append("This node is not reachable.")
    elif not await ask_nodes([node.node_id], visitor.connect, ask, "The details", view.notes):
        view.node = replace(view.node, state=NOT_REACHABLE)
    return view


def _stored_here(view: NodeDetails, visitor: Visitor) -> Steps[list[_Stored]]:
    """The sizes of the replicas on this node. Also sets the directory and the disk in `view`.

    Unlike `_stored_there`, it reads them from memory, which is faster than building a DescribeLogDirs response."""
    view.directory, replicas = visitor.view.replicas_here()
    space = disk_space(view.directory)
    view.node = with_disk(view.node, space.total_bytes, space.usable_bytes)
    stored = []
    for topic, partition, size_bytes in replicas:
        stored.append((-size_bytes, topic, partition))
        yield
    return stored


def _stored_there(view: NodeDetails, response: DescribeLogDirsResponse) -> Steps[list[_Stored]]:
    stored = []
    for directory in response.results:
        view.directory = directory.log_dir
        view.node = with_disk(view.node, directory.total_bytes, directory.usable_bytes)
        for topic in directory.topics:
            for each in topic.partitions:
                stored.append((-each.partition_size, topic.name, each.partition_index))
            yield
    return stored


def _add_partitions(visitor: Visitor, view: NodeDetails, stored: list[_Stored]) -> Steps[None]:
    total = view.data_bytes = -sum([size for size, _, _ in stored])
    view.partition_count = len(stored)
    yield
    heapify(stored)
    while stored and len(view.partitions) < PARTITIONS_SHOWN:
        yield
        negative_size, topic, partition = heappop(stored)
        if visitor.may(DESCRIBE_TOPIC, topic):
            share = -negative_size / total if total else 0
            view.partitions.append(StoredPartition(topic, partition, -negative_size, share))


def _settings(response: DescribeConfigsResponse) -> list[NodeSetting]:
    result = response.results[0]
    check(result)
    settings = []
    for each in sorted(result.configs, key=lambda config: config.name):
        # Other synonyms have another unit: log.retention.hours stands in for log.retention.ms.
        same = [one for one in each.synonyms if each.name.endswith(one.name)]
        default = next((one.value for one in same if one.source == ConfigSource.DEFAULT), None)
        settings.append(
            NodeSetting(
                name=each.name,
                value=HIDDEN if each.is_sensitive else each.value,
                default=default,
                is_changed=is_set(each),
                source=SOURCES.get(each.config_source, UNKNOWN),
                read_only=each.read_only,
                documentation=each.documentation or "",
            )
        )
    return settings


def node_page(view: NodeDetails) -> Html:
    node = view.node
    stored = [_stored_row(each) for each in view.partitions if each.size_bytes]
    nothing = "They are not known." if view.data_bytes is None else "There are none with data."
    total, usable = node.disk_total_bytes, node.disk_usable_bytes
    used = None if total is None or usable is None else f"{size(total - usable)} of {size(total)}"
    return item_page(
        f"Node {node.node_id}",
        "Overview",
        problems(view.notes),
        fact_list(
            ("State", element("span", node.state, class_="state good" if node.state == "active" else "state bad")),
            ("Disk used", used or UNKNOWN),
            ("Its data", size(view.data_bytes)),
            ("Partitions", number(view.partition_count)),
            ("Led by it", number(node.partitions_led)),
        ),
        element(
            "p",
            join(node.address, f", rack {view.rack}" if view.rack else None),
            element("br"),
            element("code", view.directory),
            class_="quiet",
        ),
        titled("Largest partitions", table(("Topic", "#Partition", "#Size", "#Share"), stored, nothing)),
        _settings_section(view),
    )


def _stored_row(each: StoredPartition) -> Sequence[object]:
    share = f"{each.share:.0%}" if each.share >= 0.01 else "< 1%"
    return element("a", each.topic, href=address("topics", each.topic)), each.partition, size(each.size_bytes), share


def _settings_section(view: NodeDetails) -> Html:
    settings, target = view.settings, address("nodes", str(view.node.node_id), "settings")

    def row(setting: NodeSetting) -> Sequence[object]:
        name, removal = element("code", setting.name), None
        if setting.documentation:
            name = folded(name, element("p", setting.documentation, class_="quiet"))
        if setting.is_changed and setting.source in _SET_FOR:
            removal = button(DEFAULT_BUTTON, target, name=setting.name, **{"for": _SET_FOR[setting.source]})
        return name, *setting_texts(setting.name, setting.value, setting.default), join(setting.source, removal)

    if not settings:
        return titled("Settings", element("p", "They are not known.", class_="empty"))
    change = setting_form(
        target,
        {each.name: "" if each.value in (None, HIDDEN) else str(each.value) for each in settings if not each.read_only},
        labelled("For", select("for", [(THIS_NODE, "This node"), (ALL_NODES, "All nodes")], "")),
        element("p", "These apply at once. All others need a change of the file and a restart.", class_="quiet"),
        others={"for": THIS_NODE},
    )
    return settings_section(settings, ("Setting", "Value", "Default", "Source"), row, change)
