"""The commands with which clients move to the copies: `sync`, `promote`, `failover`, and other changes of state."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence

from millstream.broker.client.mirrors import NOT_CHECKED, MirrorStatus, Outcome, Skipped, TopicStatus
from millstream.broker.controller.mirrors import (
    SetTopicState,
)
from millstream.broker.extensions.mirrors.commands.completeness import (
    Missing,
    ask_source,
    at_risk,
    final_end,
    find_missing,
    known_losses,
    not_sent,
    still_growing,
)
from millstream.broker.extensions.mirrors.commands.producer_pauses import read_rhythms
from millstream.broker.extensions.mirrors.commands.status import describe_one
from millstream.broker.extensions.mirrors.commands.unsent import wait_for_stored_progress
from millstream.broker.extensions.mirrors.incoming.link import require_same_cluster
from millstream.broker.extensions.mirrors.incoming.origins import find_own
from millstream.broker.extensions.mirrors.incoming.refresh import (
    ALL,
    GROUP_OFFSETS,
    SHARE_GROUPS,
    copy_the_rest,
    hidden_topics,
    mirror_new_topics,
    new_topics,
    wanted_topics,
)
from millstream.broker.extensions.mirrors.incoming.resuming import RESTORED_ADVICE
from millstream.broker.extensions.mirrors.mirrors import Mirrors
from millstream.broker.extensions.mirrors.source import ask_once
from millstream.broker.extensions.mirrors.sync.context import MirrorRun, copies_of
from millstream.broker.extensions.mirrors.sync.group_offsets import ONE_GROUP
from millstream.broker.extensions.mirrors.sync.left_out import NEVER_COPIED, kinds_left_out
from millstream.broker.extensions.mirrors.sync.registries import (
    ALL_SCHEMAS,
    FAILURES,
    ONE_SCHEMA,
    accept_schemas,
    require_registry_choice,
    sync_schema_settings,
)
from millstream.broker.extensions.mirrors.verify.checks import Checks
from millstream.broker.metadata import Mirror, MirrorState, name_some
from millstream.broker.operations.mirror_settings import (
    MirrorSettings,
    matcher,
    parse_settings,
)
from millstream.broker.wire.mirror_commands import ChangeTopics, SyncMirror
from millstream.protocol.errors import ErrorCode, KafkaError

# How many topics an error names.
NAMED_MAX = 5
# How long `failover` waits to learn where the copies end. A partition without a leader does not report it.
ENDS_WAIT_S_MAX = 5.0
# `promote` assumes that the producers have stopped when the source has got no record for this long. It waits longer if
# the last records show a slow producer.
QUIET_S = 1.0
# The timeout of the quick check for records that the source got after a promotion (COMPARE_BRIEFLY).
BRIEFLY_S = 3.0
# How long `sync` waits for an outgoing mirror that is connecting, and how often it asks.
CONNECTING_S_MAX, CONNECTING_POLL_S = 5.0, 0.05
# The actions for promoted topics. They find or append late records, which the source got after the promotion.
COMPARE, COMPARE_BRIEFLY, COPY_LATE = "compare", "compare-briefly", "copy-late"
SENT_BACK = "A mirror sends the records of this cluster to the source, which will then have the late ones twice."
_TARGETS = {
    "pause": MirrorState.PAUSED,
    "resume": MirrorState.MIRRORING,
    "recover": MirrorState.LOG_TRUNCATION,
    "promote": MirrorState.STOPPING,
    "failover": MirrorState.STOPPING,
}


async def change_topics(mirrors: Mirrors, command: ChangeTopics) -> Outcome:
    if command.action not in (COMPARE, COMPARE_BRIEFLY, COPY_LATE, *_TARGETS):
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"unknown action {command.action}")
    mirrors.known(command.name)
    if command.name in mirrors.outgoing:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"{command.name} copies topics of this cluster to another one, where they always accept writes. "
            f"`millstream mirrors delete {command.name}` ends it. A new mirror with this name goes on where it ended",
        )
    if command.action not in _TARGETS:
        return await _after_promotion(mirrors, command)
    return await _change_state(mirrors, command)


async def _after_promotion(mirrors: Mirrors, command: ChangeTopics) -> Outcome:
    checks, matches = _checks(mirrors, command.name), matcher(command.topics, "")
    if command.action == COPY_LATE:
        outcome = await checks.append_late_records(matches, accept_loss=command.accept_loss)
        outcome.messages += [SENT_BACK] if outcome.appended and checks.is_sent_back(matches) else []
        return outcome
    late, doubts = await checks.late_records(matches, BRIEFLY_S if command.action == COMPARE_BRIEFLY else None)
    return Outcome(
        messages=list(map(_doubt, doubts)),
        refusals=list(map(Skipped.sentence, late)),
        late=late,
        is_partial=bool(doubts),
    )


def _checks(mirrors: Mirrors, name: str) -> Checks:
    settings = mirrors.outgoing[name] if name in mirrors.outgoing else mirrors.link(name).settings
    return Checks(mirrors.known(name), settings, mirrors.services)


async def _change_state(mirrors: Mirrors, command: ChangeTopics) -> Outcome:
    matches = matcher(command.topics, "")
    not_copied: list[str] = []
    failure = None
    if command.action == "promote":
        try:
            not_copied = await _mirror_new_topics(mirrors, command.name, matches, dry_run=command.dry_run)
        except KafkaError as error:
            failure = error  # raised below, unless all copies are promoted already
    status = await describe_one(mirrors, command.name)
    stopped = [topic for topic in status.topics if matches(topic.name) and topic.state == MirrorState.STOPPED.name]
    topics = [topic for topic in status.topics if matches(topic.name) and topic.state != MirrorState.STOPPED.name]
    if not topics and stopped and _TARGETS[command.action] is MirrorState.STOPPING:
        # Succeed although the topics are already promoted, because the client repeats the command if a node fails
        # before it has answered.
        return Outcome(topics=[topic.name for topic in stopped], messages=not_copied)
    if failure is not None:
        raise failure
    if not topics and stopped:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"there is nothing to {command.action}, because copying has ended with the promotion of "
            f"{name_topics([topic.name for topic in stopped])}",
        )
    if not topics:
        names = name_topics([topic.name for topic in status.topics]) or "none"
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, f"no copy of {command.name} matches {command.topics!r}. Its topics: {names}"
        )
    outcome = Outcome(topics=[topic.name for topic in topics], messages=not_copied)
    if command.action == "promote":
        await _prepare_promotion(mirrors, command, topics, outcome)
    if command.action == "resume" and not command.accept_loss:
        await _keep_restored_records(mirrors, command.name, topics)
    if command.action == "recover" and command.dry_run:
        failed = [
            (topic.name, each.partition) for topic in topics for each in topic.partitions if each.state == "FAILED"
        ]
        outcome.messages = await _checks(mirrors, command.name).planned_deletions(failed)
    if not command.dry_run and not outcome.refusals:
        await _set_state(mirrors, command, outcome)
    if command.action == "failover":
        if not command.dry_run:
            await _wait_for_ends(mirrors, [topic for topic in topics if topic.name in outcome.topics])
        outcome.messages[:0] = at_risk(topics, mirrors.services.metadata.image)
        outcome.left_out = _left_out(mirrors, command.name, status.topics)
    return outcome


async def _keep_restored_records(mirrors: Mirrors, name: str, topics: Sequence[TopicStatus]) -> None:
    """Raises KafkaError if a restored copy would lose records, because a copy deletes what its source has deleted."""
    image, names = mirrors.services.metadata.image, {topic.name for topic in topics}
    partitions = [
        (topic, index)
        for topic, copy in copies_of(image, name).items()
        if topic in names and copy.state == MirrorState.PAUSED and copy.reason  # only a restore gives a pause a reason
        for index in range(len(image.topics_by_name[topic].partitions))
    ]
    if losses := await _checks(mirrors, name).planned_deletions(partitions):
        more = f" So may {len(losses) - NAMED_MAX} more partitions." if len(losses) > NAMED_MAX else ""
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"nothing was resumed, to keep restored records. {' '.join(losses[:NAMED_MAX])}{more} "
            + RESTORED_ADVICE.format(name),
        )


def _left_out(mirrors: Mirrors, name: str, topics: Sequence[TopicStatus]) -> list[str]:
    if name not in mirrors.links:  # this node cannot use the mirror's settings
        return sorted(NEVER_COPIED)
    settings = mirrors.links[name].settings
    return sorted(kinds_left_out(settings, [settings.source_name(topic.name) for topic in topics]))


def name_topics(names: Sequence[str]) -> str:
    """Some names for an error. Those of users come first: by convention, the topics of tools begin with `_`."""
    return name_some(sorted(names, key=lambda name: name.startswith("_")), NAMED_MAX)


async def _prepare_promotion(
    mirrors: Mirrors, command: ChangeTopics, topics: Sequence[TopicStatus], outcome: Outcome
) -> None:
    """Check that the copies are complete, and copy groups, settings and schemas once more before a promotion.

    Reasons against the promotion go to `outcome.refusals`. A dry run copies nothing, but also watches for producers."""
    link = mirrors.link(command.name)
    missing = await find_missing(link, topics)
    advice = f"Run `millstream mirrors alter {command.name}` with"
    await require_registry_choice(mirrors.services, command.name, link.settings, advice)
    outcome.refusals, quiet_since_s = missing.failed + missing.behind, time.monotonic()
    if outcome.refusals:
        if missing.has_new_partitions and not command.dry_run:
            await _copy_the_rest(mirrors, command.name)
        return
    outcome.messages += known_losses(topics)
    differences = await _spot_check(mirrors, command.name, topics, outcome)
    if differences:
        advice = f"To compare everything: millstream mirrors verify {command.name}. To write here anyway: failover"
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{differences[0]} Nothing has changed. {advice}")
    slow_until_s = await _expect_slow_producers(mirrors, command.name, missing, outcome)
    # Wait for slow producers before copying the offsets of groups, so that the copied offsets are recent.
    while not outcome.refusals and (left_s := slow_until_s - time.monotonic()) > QUIET_S:
        await asyncio.sleep(min(QUIET_S, left_s - QUIET_S))
        outcome.refusals = await still_growing(mirrors.link(command.name), topics, missing)
    if outcome.refusals:
        return
    skipped = [] if command.dry_run else await _copy_the_rest(mirrors, command.name)
    outcome.messages += map(Skipped.sentence, skipped)
    outcome.refusals = [
        f"{each.sentence()} To go on without them: millstream mirrors {way.format(command.name)}"
        for each in skipped
        if (way := _way_around(each))
    ]
    if not outcome.refusals:
        await asyncio.sleep(max(quiet_since_s + QUIET_S, slow_until_s) - time.monotonic())
        outcome.refusals = await still_growing(mirrors.link(command.name), topics, missing)


def _way_around(skipped: Skipped) -> str:
    """The command that lets clients move without this item. Empty if they can move anyway.

    Without their offsets, groups would skip or repeat records. Without schemas, they could not read them."""
    if skipped.name == ALL and skipped.kind in (GROUP_OFFSETS, SHARE_GROUPS):
        return "failover {}"
    # Do not suggest `failover` for the others: unlike `promote`, it does not copy the latest group offsets.
    if skipped.kind == ONE_GROUP:
        return "alter {} --set groups.exclude=REGEX, and promote again"
    if skipped.kind == ONE_SCHEMA or (skipped.kind, skipped.name) == (ALL_SCHEMAS, ALL):
        return "alter {} --schema-registry '', and promote again"
    return ""


async def _expect_slow_producers(mirrors: Mirrors, name: str, missing: Missing, outcome: Outcome) -> float:
    """The monotonic time until which the source must get no records before its producers count as stopped.

    Topics whose producers write too rarely to wait for get a warning in `outcome.messages`."""
    settings, began_s = mirrors.link(name).settings, time.monotonic()
    partitions = list(map(settings.at_source, missing.ends))
    try:
        rhythms = await ask_once(name, settings, lambda client: read_rhythms(client, partitions))
    except KafkaError as error:
        outcome.messages.append(_doubt(Skipped("slow producers", ALL, error.message)))
        return began_s
    slow = [(topic, each) for topic, each in sorted(rhythms.items()) if not each.is_worth_waiting and each.pauses > 1]
    for topic, each in slow[:NAMED_MAX]:
        outcome.messages.append(
            f"{topic} got records about every {each.pause_s:.0f} s at the source, the last ones {each.age_s:.0f} s "
            f"ago. If their producer still runs, `millstream mirrors status {name}` will name its late records."
        )
    if len(slow) > NAMED_MAX:
        outcome.messages.append(f"{len(slow) - NAMED_MAX} more topics may still have a slow producer.")
    return began_s + max((each.undecided_s for each in rhythms.values() if each.is_worth_waiting), default=0.0)


async def _spot_check(mirrors: Mirrors, name: str, topics: Sequence[TopicStatus], outcome: Outcome) -> list[str]:
    """Compare a few records of source and copies, and return the differences as sentences.

    Anything that could not be compared is added to `outcome.messages`."""
    try:
        report = await _checks(mirrors, name).spot_check([topic.name for topic in topics])
    except KafkaError as error:
        outcome.messages.append(_doubt(Skipped("records", ALL, error.message)))
        return []
    outcome.messages += map(_doubt, report.unchecked[:NAMED_MAX])
    if len(report.unchecked) > NAMED_MAX:
        outcome.messages.append(f"{NOT_CHECKED}: {len(report.unchecked) - NAMED_MAX} more partitions or topics.")
    return [each.sentence("Differs") for each in report.differences]


async def _set_state(mirrors: Mirrors, command: ChangeTopics, outcome: Outcome) -> None:
    """Ask the controller to change the state of topics.

    Topics that the controller refuses move from `outcome.topics` to its refusals."""
    by_name = mirrors.services.metadata.image.topics_by_name
    ids = [by_name[name].topic_id for name in outcome.topics if name in by_name]
    refusals = await mirrors.change(SetTopicState(command.name, ids, _TARGETS[command.action]))
    outcome.refusals = [f"{name}: {why}" for name, why in sorted(refusals.items())]
    outcome.topics = [name for name in outcome.topics if name not in refusals]
    outcome.has_changed = bool(outcome.topics and refusals)
    if _TARGETS[command.action] is MirrorState.STOPPING:
        outcome.messages += await release_registry(mirrors, mirrors.known(command.name))


async def _wait_for_ends(mirrors: Mirrors, topics: Sequence[TopicStatus]) -> None:
    """Wait until the leaders report the final end offsets of the copies that lag.

    A copy still grows until its leader learns that it must stop."""
    waiting = [(topic.name, each.partition) for topic in topics for each in topic.partitions if each.lag]

    def have_all_ended() -> bool:
        while waiting and final_end(mirrors.services.metadata.image, *waiting[-1]) >= 0:
            waiting.pop()
        return not waiting

    await mirrors.wait_until(have_all_ended, ENDS_WAIT_S_MAX)


async def _mirror_new_topics(
    mirrors: Mirrors, name: str, matches: Callable[[str], bool], *, dry_run: bool = False
) -> list[str]:
    """Create the copies of topics that the source got since the last refresh. Returns which ones are not copied.

    Raises KafkaError if the source does not answer."""
    link = mirrors.link(name)
    metadata = await ask_source(link, None, lambda _, found: found)
    image = mirrors.services.metadata.image
    new = new_topics(name, wanted_topics(link.settings, metadata), image)
    new = {target: topic for target, topic in new.items() if matches(target)}
    if dry_run:
        own = await find_own(image, metadata.cluster_id, new, link.source.ask)
        return [f"The source also has {target}, which is not copied yet." for target in sorted(new.keys() - own)]
    skipped = await mirror_new_topics(link, metadata, new, image, mirrors.change)
    skipped += [each for each in hidden_topics(link.settings, metadata) if matches(each.name)]
    return list(map(Skipped.sentence, skipped))


async def sync_mirror(mirrors: Mirrors, command: SyncMirror) -> Outcome:
    mirrors.known(command.name)
    if command.name in mirrors.outgoing:
        return await _sync_outgoing(mirrors, command.name, mirrors.outgoing[command.name])
    outcome = Outcome()
    if command.with_topics:
        outcome.messages = await _mirror_new_topics(mirrors, command.name, lambda name: True)
        status = await describe_one(mirrors, command.name)
        following = [topic for topic in status.topics if topic.state != MirrorState.STOPPED.name]
        if following:
            _report_missing(await find_missing(mirrors.link(command.name), following), outcome)
        if promoted := [topic.name for topic in status.topics if topic.state == MirrorState.STOPPED.name]:
            why = "the source decides nothing after a promotion"
            outcome.messages.append(Skipped("settings and offsets", f"of {name_topics(promoted)}", why).sentence())
        outcome.messages += known_losses(status.topics)
        outcome.differences += await _spot_check(mirrors, command.name, following, outcome)
        outcome.late, doubts = await _checks(mirrors, command.name).late_records(lambda name: True)
        outcome.messages += map(_doubt, doubts)
    skipped = await _copy_the_rest(mirrors, command.name)
    outcome.messages += map(Skipped.sentence, skipped)
    outcome.is_partial = any(map(_way_around, skipped))
    return outcome


def _report_missing(missing: Missing, outcome: Outcome) -> None:
    """A failed copy is a difference. A lag is only a message: while producers write to the source, there is one."""
    outcome.differences += missing.failed
    outcome.messages += missing.behind[:NAMED_MAX]
    if len(missing.behind) > NAMED_MAX:
        outcome.messages.append(f"{len(missing.behind) - NAMED_MAX} more partitions are not complete")


async def _sync_outgoing(mirrors: Mirrors, name: str, settings: MirrorSettings) -> Outcome:
    from millstream.broker.extensions.mirrors.outgoing.outgoing_mirror import sync_now

    # Read the status first, so that the records which it counts as sent were sent before the group offsets are copied.
    # Offsets can only be translated for records that the target already has.
    status = await _connected_status(mirrors, name)
    skipped, ends = await sync_now(status, settings, mirrors.services)
    skipped += [each for each in status.skipped if each.kind in ("topic", "partition")]
    outcome = Outcome(
        messages=[*map(Skipped.sentence, skipped), *known_losses(status.topics, may_skip=True)],
        is_partial=any(map(_way_around, skipped)),
    )
    if ends is None:
        outcome.refusals = ["the target may have lost records, and the mirror has not compared them yet"]
    else:
        outcome.refusals = not_sent(status.topics, ends) if status.topics else ["nothing is copied yet"]
    if status.problem:
        outcome.messages.append(f"Problem: {status.problem}")
    if status.warning:
        outcome.messages.append(f"Warning: {status.warning}.")
    if not outcome.refusals and not await wait_for_stored_progress(mirrors, status):
        outcome.refusals.append(f"{name} has not stored its progress yet. See `millstream cluster health`")
    if not outcome.refusals and not settings.mirror_merge:
        outcome.differences = await _spot_check(mirrors, name, status.topics, outcome)
    return outcome


async def _connected_status(mirrors: Mirrors, name: str) -> MirrorStatus:
    """Gives an outgoing mirror that is just connecting the time to compare its progress with the target."""
    until_s = time.monotonic() + CONNECTING_S_MAX
    while True:
        status = await describe_one(mirrors, name)
        if status.table_end_offset != -1 or status.problem or time.monotonic() > until_s:
            return status
        await asyncio.sleep(CONNECTING_POLL_S)


def _doubt(skipped: Skipped) -> str:
    return skipped.sentence(NOT_CHECKED)


async def _copy_the_rest(mirrors: Mirrors, name: str) -> list[Skipped]:
    """Copy groups, settings and permissions without waiting for the next refresh. Returns what was skipped."""
    link = mirrors.link(name)
    metadata = await link.source.metadata()
    require_same_cluster(link.mirror, metadata)
    wanted = wanted_topics(link.settings, metadata)
    if name not in mirrors.refreshers:
        link.source.forget()
    run = MirrorRun(link.mirror, link.settings, mirrors.services, link.source, wanted, on_command=True)
    await copy_the_rest(run)
    await sync_schema_settings(run)
    return run.skipped


async def release_registry(mirrors: Mirrors, mirror: Mirror, *, deleted: str = "") -> list[str]:
    """Take the registry that received the mirror's schemas out of IMPORT mode, so that it accepts new schemas.

    If that fails, returns a message that says how to do it manually."""
    try:
        await accept_schemas(mirrors.services, parse_settings(mirror.settings), deleted=deleted)
    except FAILURES as error:
        return [f"The registry with the copied schemas may still refuse new ones: set its mode to READWRITE. {error}."]
    return []
