"""The page for partition reassignments ("moves"): lists the running ones, and previews and starts new ones."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from typing import Any

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.cluster.move_limits import (
    moving_partitions,
    present_limit,
    throttles_of,
)
from millstream.broker.extensions.console.cluster.move_progress import MoveProgress, RunningMove
from millstream.broker.extensions.console.confirmation import (
    Effect,
    Unchanged,
    confirm,
    effect_of,
    is_from_page,
    obtain_consent,
    preview_page,
)
from millstream.broker.extensions.console.gateway.partition_logs import LogReader
from millstream.broker.extensions.console.gateway.permissions import ALTER_CLUSTER_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import (
    INT16_MAX,
    INT32_MAX,
    Index,
    is_checked,
    json_field,
    whole_number,
)
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    UNKNOWN,
    at_least,
    button,
    duration,
    folded_change,
    form,
    hidden_fields,
    item_page,
    labelled,
    live,
    number_field,
    preview_form,
    select,
    size,
    table,
    text_field,
    titled,
)
from millstream.broker.metadata import NO_LEADER, MetadataImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations import moves as operations
from millstream.broker.operations.move_throttles import change_throttle, owners_of, remove_throttles
from millstream.broker.operations.placement import Assignments, Move, Placement, moves_to
from millstream.broker.security import ALTER_CLUSTER, DESCRIBE_CLUSTER
from millstream.broker.text.printing import count_text
from millstream.protocol import TopicPartition

# How many moves one plan has. The rest needs another plan, when these are complete.
MOVES_MAX = 500
# The limits to choose from, in bytes per second.
SPEEDS = (1_000_000, 5_000_000, 10_000_000, 25_000_000, 50_000_000, 100_000_000, 250_000_000)


@dataclass(frozen=True, slots=True)
class RunningMoves:
    """The reassignments in progress.

    `found` counts them, and `moving` has the first `MOVES_MAX`. `throttle` is the most bytes per second that each node
    copies. `nodes` are the available ones, and `stopped_nodes` the others that are registered or have replicas."""

    moving: list[RunningMove]
    found: int
    nodes: list[int]
    throttle: int | None
    stopped_nodes: list[int]


@dataclass(slots=True)
class MovePlan:
    """The preview of partition moves. `total` also counts the moves beyond `MOVES_MAX`, which need another plan.

    `left_out` are the partitions that cannot move, because they have no leader."""

    moves: list[Move]
    total: int
    notes: list[str] = field(default_factory=list)
    left_out: list[TopicPartition] = field(default_factory=list)


async def running_moves(visitor: Visitor, progress: MoveProgress, slices: Slices) -> RunningMoves:
    image = visitor.view.whole(DESCRIBE_CLUSTER)
    moving = await slices.run(moving_partitions(image))
    shown = await progress.measure(visitor, image, moving[:MOVES_MAX])
    active = visitor.view.active_nodes()
    stopped = sorted((await slices.run(_known_nodes(image))).difference(active))
    return RunningMoves(shown, len(moving), active, present_limit(image, shown), stopped)


def _known_nodes(image: MetadataImage) -> Steps[set[int]]:
    nodes = set(image.brokers)
    for topic in image.topics_by_name.values():
        nodes.update(*(each.replicas for each in topic.partitions))
        yield
    return nodes


async def plan_moves(visitor: Visitor, parameters: Mapping[str, str], reader: LogReader, slices: Slices) -> MovePlan:
    """Plan moves for the preview.

    The URL parameters choose the plan. With `topic`, each partition of that topic gets the number of replicas in
    `replicas`, on the nodes in `nodes`. With `drain`, all replicas leave the node with that id. Otherwise all
    partitions are spread evenly over all nodes. Raises HttpError."""
    image = visitor.view.whole(ALTER_CLUSTER)
    if running := len(await slices.run(moving_partitions(image))):
        reason = f"partitions still move: {running}. Wait until they have moved, or cancel the moves"
        raise HttpError(HTTPStatus.CONFLICT, reason)
    name, drained = parameters.get("topic", ""), whole_number(parameters, "drain", INT32_MAX)
    available = _nodes(parameters.get("nodes", ""), visitor.view.active_nodes())
    replicas = whole_number(parameters, "replicas", INT16_MAX)
    if name and name not in image.topics_by_name:
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no topic {name}")
    assignments, leaderless = await slices.run(_assignments(image))
    racks = {node: image.brokers[node].rack for node in visitor.view.active_nodes()}
    machines = {node: broker.machine for node, broker in image.brokers.items() if broker.machine is not None}

    def make_plan() -> Placement:
        plan = Placement(assignments, racks, machines, stopped=image.brokers.keys() - racks, leaderless=leaderless)
        if name:
            plan.place([key for key in assignments if key[0] == name], available, replica_count=replicas)
        elif drained is not None:
            plan.drain(drained, available)
        else:
            plan.balance()
        return plan

    try:
        placement = await in_worker(make_plan)
    except ClientError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
    changes = placement.changes()
    first = dict(list(changes.items())[:MOVES_MAX])
    logs = await reader.read([image.topics_by_name[topic] for topic in {topic for topic, _ in first}])
    sizes = {key: logs.found[key].size_bytes for key in first if key in logs.found}
    return MovePlan(moves_to(first, assignments, sizes), len(changes), logs.notes, placement.left_out)


def _assignments(image: MetadataImage) -> Steps[tuple[Assignments, list[TopicPartition]]]:
    """The replicas of all partitions, and the partitions without a leader."""
    assignments: dict[TopicPartition, Sequence[int]] = {}
    leaderless: list[TopicPartition] = []
    for topic in image.topics_by_name.values():
        for each in topic.partitions:
            assignments[topic.name, each.partition] = each.replicas
            if each.leader == NO_LEADER:
                leaderless.append((topic.name, each.partition))
        yield
    return assignments, leaderless


def _nodes(text: str, available: list[int]) -> list[int]:
    """The nodes that `text` names. All available ones if it is empty."""
    named = [part for part in re.split(r"[,\s]+", text) if part]
    wrong = next((part for part in named if part not in map(str, available)), None)
    if wrong is not None:
        nodes = ", ".join(map(str, available))
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{wrong} is not an available node. Choose from these: {nodes}")
    return sorted({int(part) for part in named}) or available


async def move_partitions(visitor: Visitor, form: Mapping[str, str]) -> None:
    """Start or cancel partition moves.

    The form field `replicas` is JSON with the new replicas, or null to cancel: {"orders": {"0": [1, 2], "1": null}}.
    With the field `keep_number`, a move is refused if it would change the replication factor, which somebody may have
    altered since the preview. The field `throttle` limits the bytes per second that each node copies."""
    example = '{"orders": {"0": [1, 2]}}, or null to cancel a move'
    wanted = json_field(form, "replicas", dict[str, dict[Index, list[Index] | None]], example)
    throttle = whole_number(form, "throttle")
    image = visitor.view.whole(ALTER_CLUSTER)
    named = {(topic, index): after for topic, partitions in wanted.items() for index, after in partitions.items()}
    # The controller refuses the move of an unknown partition.
    moves = [
        Move(*key, present.replicas if (present := image.partition(*key)) else (), after)
        for key, after in named.items()
        if after is not None
    ]
    planned = await run_operation(visitor, lambda client: operations.plan_moves(client, moves, throttle))
    if is_from_page(form) and moves:
        if not planned.replaced and all(list(move.before) == move.after for move in planned.moves):
            raise Unchanged("the replicas are there already")
        obtain_consent(form, planned, has_preview=True, **_appearance(planned, MovePlan(moves, len(moves))))

    def work(client: Client) -> None:
        try:
            replace(planned, keep_number=is_checked(form, "keep_number")).apply(client)
        finally:
            operations.cancel_moves(client, [key for key, after in named.items() if after is None])

    await run_operation(visitor, work)


async def change_limit(visitor: Visitor, form: Mapping[str, str], slices: Slices, warn: Callable[[str], None]) -> None:
    """Change the limit of the running moves to the field `throttle`. Empty means no limit. Raises HttpError.

    A throttle that belongs to no move is only removed for a person who has confirmed that."""
    throttle = whole_number(form, "throttle")
    image = visitor.view.whole(ALTER_CLUSTER)
    visitor.require(ALTER_CLUSTER_SETTINGS)
    moving = await slices.run(moving_partitions(image))
    if is_from_page(form) and throttle == present_limit(image, moving):
        raise Unchanged("the moves have this speed already")
    if throttle and not moving:
        raise HttpError(HTTPStatus.CONFLICT, "no partition is moving, so there is nothing to limit")
    if throttle or image.move_throttles:
        await run_operation(visitor, lambda client: change_throttle(client, throttle))
    elif settings := await slices.run(throttles_of(image, moving)):
        if not is_from_page(form):
            warn(f"The throttle of {owners_of(settings)} stays, because it is not known to be a move's.")
            return
        losses = [
            f"The throttle of {owners_of(settings)} is removed. It may be an operator's own, and does not return."
        ]
        confirm(form, Effect(title="Remove the limit", button="Remove", losses=losses))
        await run_operation(visitor, lambda client: remove_throttles(client, settings))


def moves_page(view: RunningMoves) -> Html:
    rows = [
        (
            element("a", each.topic, href=address("topics", each.topic)),
            each.partition,
            _names(each.before),
            _names(each.after),
            UNKNOWN if each.bytes is None else f"{size(each.copied_bytes)} of {size(each.bytes)}",
            join(element("span", "stalled", class_="state bad"), f" {each.stalled}")
            if each.stalled
            else duration(each.seconds_left),
            button("Cancel", "/moves", replicas=_json([each], is_cancelled=True)),
        )
        for each in view.moving
    ]
    columns = ("Topic", "#Partition", "From nodes", "To nodes", "#Copied", "Time left", "")
    rest = f"The first {len(rows)} of {view.found:,} partitions." if view.found > len(rows) else None
    nodes = [(str(node), f"Node {node}") for node in view.nodes]
    nodes += [(str(node), f"Node {node} (not available)") for node in view.stopped_nodes]
    plan = partial(element, "form", action="/moves/plan", class_="bar")
    forms = titled(
        "Move more",
        element(
            "p", "You see a preview before anything moves. Clients can use the partitions meanwhile.", class_="quiet"
        ),
        plan(element("button", "Spread all partitions evenly")),
        plan(labelled("Node", select("drain", nodes, "")), element("button", "Move everything away from it")),
        data_for="changes",
    )
    content = live(
        table(columns, rows, "No partition is moving."),
        element("p", rest, class_="quiet") if rest else None,
        _limit_text(view),
        _limit_form(view),
        forms,
    )
    return item_page("Moving partitions", "Overview", content)


def _limit_form(view: RunningMoves) -> Html | None:
    """The form that changes the speed limit, or removes one that former moves have left."""
    if view.moving:
        return form(
            "/moves/limit", _speed_field(view.throttle), button="Set", present={"throttle": str(view.throttle or "")}
        )
    return None if view.throttle is None else button("Remove the limit", "/moves/limit")


def _limit_text(view: RunningMoves) -> Html | None:
    if view.throttle is None:
        return None
    limit = f"{size(view.throttle)} per second"
    if view.moving:
        return element("p", f"Each node copies up to {limit}.")
    return element("p", f"Replicas that catch up can be limited to {limit}, although nothing moves.")


def _speed_field(chosen: int | None) -> Html:
    speeds = sorted({*SPEEDS, *([] if chosen is None else [chosen])})
    options = [("", "Without a limit"), *((str(speed), f"Up to {size(speed)} per second") for speed in speeds)]
    return labelled("Speed of each node", select("throttle", options, "" if chosen is None else str(chosen)))


def move_form(topic: str, replicas: int) -> Html:
    """The form that moves partitions, on the page of a topic. Its button only shows a preview."""
    content = preview_form(
        "/moves/plan",
        *hidden_fields({"topic": topic}),
        labelled("Replicas of each partition", number_field("replicas", value=replicas)),
        labelled("On nodes", text_field("nodes", placeholder="all, or 1, 2, 3")),
    )
    return folded_change("Move partitions, or change the number of replicas", content)


def plan_page(plan: MovePlan, effect: Effect) -> Html:
    moves = plan.moves
    keeps_number = all(len(each.before) == len(each.after) for each in moves)
    fields = {"replicas": _json(moves), **({"keep_number": "true"} if keeps_number else {})}
    speed = _speed_field(None) if any(each.added for each in moves) else None
    return preview_page(effect, "/moves" if moves else None, fields, "/moves", speed)


async def move_effect(visitor: Visitor, plan: MovePlan) -> Effect:
    planned = await run_operation(
        visitor, lambda client: operations.plan_moves(client, plan.moves, None, plan.left_out)
    )
    return effect_of(planned, **_appearance(planned, plan))


def _appearance(planned: operations.MovePlan, plan: MovePlan) -> dict[str, Any]:
    moves = planned.moves
    known = [each.bytes for each in moves if each.bytes is not None]
    copied = at_least(sum(known), is_complete=len(known) == len(moves), text=size)
    nothing = "Nothing can move." if plan.left_out else "Nothing has to move: the replicas are there already."
    counts = [f"Copied between nodes: {copied}." if moves else nothing, *planned.counts]
    if plan.total > len(moves):
        counts.append(
            f"These are the first {len(moves)} of {plan.total:,} moves. Make another plan when they are complete."
        )
    details = table(("Topic", "#Partition", "On nodes now", "Then", "#Copied"), map(_planned_row, moves[:MOVES_MAX]))
    return {
        "button": f"Change {count_text(len(moves), 'partition')}",
        "basis": [sorted((move.topic, move.partition, move.before, move.after) for move in moves), planned.replaced],
        "counts": counts,
        "notes": [*planned.notes, *plan.notes],
        "details": details if moves else None,
    }


def _planned_row(move: Move) -> Sequence[object]:
    return move.topic, move.partition, _names(move.before), _names(move.after), size(move.bytes)


def _names(nodes: Sequence[int]) -> str:
    return ", ".join(map(str, nodes))


def _json(moves: Sequence[Move], *, is_cancelled: bool = False) -> str:
    replicas: dict[str, dict[str, Sequence[int] | None]] = {}
    for each in moves:
        replicas.setdefault(each.topic, {})[str(each.partition)] = None if is_cancelled else each.after
    return msgspec.json.encode(replicas).decode()
