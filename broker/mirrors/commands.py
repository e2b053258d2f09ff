"""Carries out the commands of `millstream mirrors`, on the node that got them. The controller decides about changes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import (
    AlterMirror,
    ChangeTopics,
    Command,
    CopySchemas,
    CreateMirror,
    DeleteMirror,
    DescribeMirrors,
    MirrorStatus,
    Outcome,
    Skipped,
    SyncMirror,
    TopicStatus,
)
from millstream.broker.config import ConfigError
from millstream.broker.controller.features import require_level
from millstream.broker.controller.mirrors import (
    RemoveMirror,
    SetMirror,
    SetTopicState,
    require_mirrors_level,
    require_no_copies,
    unknown_mirror,
)
from millstream.broker.metadata import TOPIC_PREFIXES_MIN_LEVEL, Mirror, MirrorState, is_internal
from millstream.broker.metadata.topic_names import topic_name_problem
from millstream.broker.mirrors.checks import Checks
from millstream.broker.mirrors.completeness import (
    at_risk,
    final_end,
    find_missing,
    known_losses,
    not_sent,
    without_source,
)
from millstream.broker.mirrors.link import Link, require_same_cluster
from millstream.broker.mirrors.mirrors import Mirrors
from millstream.broker.mirrors.origins import FROM_HERE, find_own
from millstream.broker.mirrors.refresh import (
    ALL,
    GROUP_OFFSETS,
    copy_new_topics,
    copy_the_rest,
    copy_topics,
    hidden_topics,
    new_topics,
    wanted_topics,
)
from millstream.broker.mirrors.run import MirrorRun
from millstream.broker.mirrors.settings import (
    MirrorSettings,
    matcher,
    parse_settings,
    require_known,
    require_named_token,
)
from millstream.broker.mirrors.source import SourceMetadata, ask_once, read_metadata
from millstream.broker.mirrors.status import describe
from millstream.broker.mirrors.sync_schemas import (
    ALL_SCHEMAS,
    FAILURES,
    accept_schemas,
    copy_new_schemas,
    require_registry,
    sync_schema_settings,
)
from millstream.protocol.errors import ErrorCode, KafkaError, ProtocolError

# It is a part of a topic's name at the target of an outgoing mirror.
NAME_LENGTH_MAX = 200
# How many topics an error names.
NAMED_MAX = 5
# How long `failover` waits to learn where the copies end. A partition without a leader does not report it.
ENDS_WAIT_S_MAX = 5.0
# `promote` assumes that the producers have stopped when the source has got no record for so long.
QUIET_S = 1.0
# How long the status waits to learn whether the source has got records after the promotion.
BRIEFLY_S = 3.0


async def carry_out(mirrors: Mirrors, command: bytes) -> bytes:
    """Both are JSON, as `client/mirrors.py` describes. Raises KafkaError with a sentence for the user."""
    return msgspec.json.encode(await _carry_out(mirrors, command))


async def _carry_out(mirrors: Mirrors, encoded: bytes) -> Outcome | list[MirrorStatus]:
    try:
        command: Command = msgspec.json.decode(encoded, type=Command)
    except msgspec.DecodeError as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"this node does not know the command: {error}") from None
    if isinstance(command, DescribeMirrors):
        if command.name and command.name not in mirrors.services.metadata.image.mirrors:
            if command.of_node:
                return []
            raise unknown_mirror(mirrors.services.metadata.image, command.name)
        return await describe(mirrors, command)
    try:
        return await _COMMANDS[type(command)](mirrors, command)
    except ConfigError as error:
        raise KafkaError(ErrorCode.INVALID_CONFIG, str(error)) from None
    except (ClientError, ProtocolError, OSError) as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the other cluster cannot be reached: {error}") from None


# --- create, alter, delete ------------------------------------------------------------------------------------------


async def _create(mirrors: Mirrors, command: CreateMirror) -> Outcome:
    image = mirrors.services.metadata.image
    require_mirrors_level(image)
    if topic_name_problem(command.name) is not None or len(command.name) > NAME_LENGTH_MAX:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"the name of a mirror has up to {NAME_LENGTH_MAX} ASCII letters, digits, '.', '_' and '-'",
        )
    if command.name in image.mirrors:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"there is a mirror {command.name} already")
    settings = parse_settings(command.settings)
    require_named_token(settings, mirrors.services.config)
    if settings.mirror_topic_prefix:
        require_level(image, TOPIC_PREFIXES_MIN_LEVEL, "prefixes for the names of copies need")
    metadata = await _read_source(command.name, settings)
    if metadata.cluster_id and metadata.cluster_id == mirrors.services.cluster_id:
        servers = ",".join(settings.bootstrap_servers)
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{servers} is this cluster itself. Give the address of the source")
    await require_registry(mirrors.services, settings)
    if settings.mirror_direction == "out":
        names = [name for name in sorted(image.topics_by_name) if not is_internal(name)]
        topics = list(filter(settings.copies_topic, names))
        if not topics and settings.topics_include != ".*":
            raise KafkaError(ErrorCode.INVALID_REQUEST, _no_match(settings, "this cluster", names))
        await mirrors.change(SetMirror(command.name, metadata.cluster_id, command.settings, is_new=True))
        return Outcome(topics=topics)
    return await _copy_from(mirrors, command, settings, metadata)


async def _copy_from(
    mirrors: Mirrors, command: CreateMirror, settings: MirrorSettings, metadata: SourceMetadata
) -> Outcome:
    image, wanted = mirrors.services.metadata.image, wanted_topics(settings, metadata)
    own = await find_own(image, metadata.cluster_id, wanted, partial(ask_once, command.name, settings))
    if own and (command.existing or (own == wanted.keys() and not settings.mirror_topic_prefix)):
        raise _circle(settings, min(own))
    if not wanted and settings.topics_include != ".*":
        visible = sorted(topic.name or "" for topic in metadata.topics.values() if not topic.is_internal)
        raise KafkaError(ErrorCode.INVALID_REQUEST, _no_match(settings, "the source", visible))
    await mirrors.change(SetMirror(command.name, metadata.cluster_id, command.settings, is_new=True))
    image = mirrors.services.metadata.image
    new = {name: topic for name, topic in wanted.items() if name not in own}
    refusals = await copy_topics(command.name, new, image, mirrors.change, existing=command.existing)
    topics = sorted(new.keys() - refusals.keys())
    refusals |= {settings.source_name(name): FROM_HERE for name in own}
    return Outcome(
        topics=topics,
        refusals=[f"{name}: {why}" for name, why in sorted(refusals.items())],
    )


async def _read_source(name: str, settings: MirrorSettings) -> SourceMetadata:
    """Raises KafkaError if the source does not answer, or refuses the login."""
    try:
        return await ask_once(name, settings, lambda client: read_metadata(client, settings))
    except KafkaError as error:
        advice = "Check --from, and the file of --command-config if the source needs TLS or a login"
        raise KafkaError(error.code, f"{error.message}. {advice}") from None


def _circle(settings: MirrorSettings, copy: str) -> KafkaError:
    """If both clusters copied the same topic from each other, nobody could write to it."""
    return KafkaError(
        ErrorCode.INVALID_REQUEST,
        f"the source copies {settings.source_name(copy)} from this cluster, or gets it from a mirror here. To move "
        "back, end that first: `millstream mirrors promote` there, or `delete` here. To copy in both directions, "
        "give the copies on each side a prefix (--prefix)",
    )


def _no_match(settings: MirrorSettings, cluster: str, visible: Sequence[str]) -> str:
    pattern = f"no topic of {cluster} matches {settings.topics_include!r}"
    if not visible:
        return f"{pattern}. It has no topics, or the login may not see them: it needs the permissions READ and DESCRIBE"
    more = f" and {len(visible) - NAMED_MAX} more" if len(visible) > NAMED_MAX else ""
    found = f"{', '.join(visible[:NAMED_MAX])}{more}"
    return f"{pattern}. It has {found}. The pattern is a regular expression, such as 'orders.*'"


async def _alter(mirrors: Mirrors, command: AlterMirror) -> Outcome:
    mirror = _known(mirrors, command.name)
    for name in command.settings:
        require_known(name)
    texts = {name: text for name, text in {**mirror.settings, **command.settings}.items() if text is not None}
    settings = parse_settings(texts)
    require_named_token(settings, mirrors.services.config)
    known = parse_settings(mirror.settings)
    if settings.mirror_direction != known.mirror_direction:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "the direction of a mirror cannot change. For the other one, create another mirror",
        )
    if settings.mirror_topic_prefix != known.mirror_topic_prefix:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "the prefix of a mirror cannot change, because its copies have it. For another one, create another mirror",
        )
    metadata = await _read_source(command.name, settings)
    if mirror.source_cluster_id and metadata.cluster_id != mirror.source_cluster_id:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"the address leads to cluster {metadata.cluster_id}, and this mirror copies cluster "
            f"{mirror.source_cluster_id}. For another source, create another mirror",
        )
    await require_registry(mirrors.services, settings)
    await mirrors.change(SetMirror(command.name, mirror.source_cluster_id, texts, is_new=False))
    return Outcome(messages=[] if settings.schema_registry_url else await _accept_schemas(mirrors, mirror))


async def _delete(mirrors: Mirrors, command: DeleteMirror) -> Outcome:
    mirror = _known(mirrors, command.name)
    [status] = await _described(mirrors, command.name)
    require_no_copies(mirrors.services.metadata.image, command.name)  # also for a dry run
    outcome = Outcome(topics=[topic.name for topic in status.topics])
    if not command.dry_run:
        problems = await _accept_schemas(mirrors, mirror, deleted=command.name)
        await mirrors.change(RemoveMirror(command.name))
        # The mirror can have begun to copy schemas again in the meantime.
        outcome.messages += problems or await _accept_schemas(mirrors, mirror)
    return outcome


async def _accept_schemas(mirrors: Mirrors, mirror: Mirror, *, deleted: str = "") -> list[str]:
    """Returns what a person must do if the registry with the copied schemas cannot be changed now."""
    try:
        await accept_schemas(mirrors.services, parse_settings(mirror.settings), deleted=deleted)
    except FAILURES as error:
        return [f"The registry with the copied schemas may still refuse new ones: set its mode to READWRITE. {error}."]
    return []


async def _described(mirrors: Mirrors, name: str) -> list[MirrorStatus]:
    _known(mirrors, name)
    return await describe(mirrors, DescribeMirrors(name))


def _known(mirrors: Mirrors, name: str) -> Mirror:
    """Raises KafkaError if there is no mirror with this name."""
    image = mirrors.services.metadata.image
    if name not in image.mirrors:
        raise unknown_mirror(image, name)
    return image.mirrors[name]


def _link(mirrors: Mirrors, name: str) -> Link:
    """Raises KafkaError if this node cannot use the mirror, or not yet."""
    if name not in mirrors.links:
        raise KafkaError(ErrorCode.INVALID_REQUEST, mirrors.problems.get(name, "the mirror is being changed"))
    return mirrors.links[name]


# --- the state of topics --------------------------------------------------------------------------------------------

# After `promote`: did the source get more records in the meantime?
COMPARE, COMPARE_BRIEFLY, COPY_LATE = "compare", "compare-briefly", "copy-late"
SENT_BACK = "A mirror sends the records of this cluster to the source, which will then have the late ones twice."
_TARGETS = {
    "pause": MirrorState.PAUSED,
    "resume": MirrorState.MIRRORING,
    "recover": MirrorState.LOG_TRUNCATION,
    "promote": MirrorState.STOPPING,
    "failover": MirrorState.STOPPING,
}


async def _change(mirrors: Mirrors, command: ChangeTopics) -> Outcome:
    if command.action not in (COMPARE, COMPARE_BRIEFLY, COPY_LATE, *_TARGETS):
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"unknown action {command.action}")
    _known(mirrors, command.name)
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
        appended, refusals, has_more = await checks.append_late_records(matches)
        messages = [SENT_BACK] if appended and checks.is_sent_back(matches) else []
        return Outcome(messages=messages, refusals=refusals, appended=appended, has_more=has_more)
    late, doubts = await checks.late_records(matches, BRIEFLY_S if command.action == COMPARE_BRIEFLY else None)
    return Outcome(messages=list(map(_doubt, doubts)), refusals=list(map(_sentence, late)), late=late)


def _checks(mirrors: Mirrors, name: str) -> Checks:
    settings = mirrors.outgoing[name] if name in mirrors.outgoing else _link(mirrors, name).settings
    return Checks(_known(mirrors, name), settings, mirrors.services)


async def _change_state(mirrors: Mirrors, command: ChangeTopics) -> Outcome:
    matches = matcher(command.topics, "")
    not_copied: list[str] = []
    failure = None
    if command.action == "promote":
        try:
            not_copied = await _copy_new_topics(mirrors, command.name, matches, dry_run=command.dry_run)
        except KafkaError as error:
            failure = error  # it does not matter if all copies are promoted already
    [status] = await _described(mirrors, command.name)
    stopped = [topic for topic in status.topics if matches(topic.name) and topic.state == MirrorState.STOPPED.name]
    topics = [topic for topic in status.topics if matches(topic.name) and topic.state != MirrorState.STOPPED.name]
    if not topics and stopped and _TARGETS[command.action] is MirrorState.STOPPING:
        # The client repeats the command if the node fails before it has answered.
        return Outcome(topics=[topic.name for topic in stopped], messages=not_copied)
    if failure is not None:
        raise failure
    if not topics:
        names = ", ".join(topic.name for topic in status.topics[:NAMED_MAX]) or "none"
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, f"no copy of {command.name} matches {command.topics!r}. Its topics: {names}"
        )
    outcome = Outcome(topics=[topic.name for topic in topics], messages=not_copied)
    if command.action == "promote":
        await _prepare_promotion(mirrors, command, topics, outcome)
    if not command.dry_run and not outcome.refusals:
        await _set_state(mirrors, command, outcome)
    if command.action == "failover":
        if not command.dry_run:
            await _wait_for_ends(mirrors, [topic for topic in topics if topic.name in outcome.topics])
        outcome.messages[:0] = at_risk(topics, mirrors.services.metadata.image)
    return outcome


async def _prepare_promotion(
    mirrors: Mirrors, command: ChangeTopics, topics: Sequence[TopicStatus], outcome: Outcome
) -> None:
    """Copy what is left besides records. `outcome` gets refusals if the copies are not complete."""
    missing = await find_missing(_link(mirrors, command.name), topics)
    outcome.refusals, quiet_at_s = missing.refusals, time.monotonic() + QUIET_S
    if outcome.refusals:
        if missing.has_new_partitions and not command.dry_run:
            await _copy_the_rest(mirrors, command.name)
        return
    outcome.messages += known_losses(topics)
    differences = await _spot_check(mirrors, command.name, topics, outcome)
    if differences:
        advice = f"To compare everything: millstream mirrors verify {command.name}. To write here anyway: failover"
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{differences[0]} Nothing has changed. {advice}")
    if command.dry_run:
        return
    skipped = await _copy_the_rest(mirrors, command.name)
    outcome.messages += map(_sentence, skipped)
    # Without them, groups would skip or repeat records, or could not read them.
    without = {
        GROUP_OFFSETS: f"failover {command.name}",
        # Not `failover`, which does not copy the last offsets of groups.
        ALL_SCHEMAS: f"alter {command.name} --reset schema.registry.url, and promote again",
    }
    outcome.refusals = [
        f"{_sentence(each)} To go on without them: millstream mirrors {without[each.kind]}"
        for each in skipped
        if each.name == ALL and each.kind in without
    ]
    if not outcome.refusals:
        await asyncio.sleep(quiet_at_s - time.monotonic())
        ends = (await find_missing(_link(mirrors, command.name), topics)).ends
        growing = [
            one for one, end in ends.items() if one not in missing.ends or end.offset != missing.ends[one].offset
        ]
        outcome.refusals = ["{}-{} still gets records at the source".format(*one) for one in growing]


async def _spot_check(mirrors: Mirrors, name: str, topics: Sequence[TopicStatus], outcome: Outcome) -> list[str]:
    """The differences in some records of both sides. `outcome` gets what could not be compared."""
    try:
        report = await _checks(mirrors, name).spot_check([topic.name for topic in topics])
    except KafkaError as error:
        outcome.messages.append(_doubt(Skipped("records", ALL, error.message)))
        return []
    outcome.messages += map(_doubt, report.unchecked[:NAMED_MAX])
    return [f"Differs: {each.kind} {each.name}: {each.why}." for each in report.differences]


async def _set_state(mirrors: Mirrors, command: ChangeTopics, outcome: Outcome) -> None:
    """Topics that the controller refuses move from `outcome.topics` to its refusals."""
    by_name = mirrors.services.metadata.image.topics_by_name
    ids = [by_name[name].topic_id for name in outcome.topics if name in by_name]
    refusals = await mirrors.change(SetTopicState(command.name, ids, _TARGETS[command.action]))
    outcome.refusals = [f"{name}: {why}" for name, why in sorted(refusals.items())]
    outcome.topics = [name for name in outcome.topics if name not in refusals]
    outcome.has_changed = bool(outcome.topics and refusals)
    if _TARGETS[command.action] is MirrorState.STOPPING:
        outcome.messages += await _accept_schemas(mirrors, _known(mirrors, command.name))


async def _wait_for_ends(mirrors: Mirrors, topics: Sequence[TopicStatus]) -> None:
    """Copies grow until their leaders know that they must stop. Only those that lack records are waited for."""
    waiting = [(topic.name, each.partition) for topic in topics for each in topic.partitions if each.lag]

    def have_all_ended() -> bool:
        while waiting and final_end(mirrors.services.metadata.image, *waiting[-1]) >= 0:
            waiting.pop()
        return not waiting

    await mirrors.wait_until(have_all_ended, ENDS_WAIT_S_MAX)


async def _copy_new_topics(
    mirrors: Mirrors, name: str, matches: Callable[[str], bool], *, dry_run: bool = False
) -> list[str]:
    """Create the copies of topics that the source got since the last refresh. Returns which ones are not copied.

    Raises KafkaError if the source does not answer."""
    link = _link(mirrors, name)

    def read(client: Client) -> SourceMetadata:
        metadata = read_metadata(client, link.settings)
        require_same_cluster(link.mirror, metadata)
        return metadata

    try:
        metadata = await ask_once(name, link.settings, read)
    except KafkaError as error:
        raise without_source(name, error) from None
    image = mirrors.services.metadata.image
    new = new_topics(name, wanted_topics(link.settings, metadata), image)
    new = {copy: topic for copy, topic in new.items() if matches(copy)}
    if dry_run:
        own = await find_own(image, metadata.cluster_id, new, link.source.ask)
        return [f"The source also has {copy}, which is not copied yet." for copy in sorted(new.keys() - own)]
    skipped = await copy_new_topics(link, metadata, new, image, mirrors.change)
    skipped += [each for each in hidden_topics(link.settings, metadata) if matches(each.name)]
    return list(map(_sentence, skipped))


async def _sync(mirrors: Mirrors, command: SyncMirror) -> Outcome:
    _known(mirrors, command.name)
    if command.name in mirrors.outgoing:
        return await _sync_outgoing(mirrors, command.name, mirrors.outgoing[command.name])
    outcome = Outcome()
    if command.with_topics:
        outcome.messages = await _copy_new_topics(mirrors, command.name, lambda name: True)
        [status] = await _described(mirrors, command.name)
        copies = [topic for topic in status.topics if topic.state != MirrorState.STOPPED.name]
        # No refusals: as long as producers write to the source, some records are always missing.
        missing = (await find_missing(_link(mirrors, command.name), copies)).refusals if copies else []
        outcome.messages += missing[:NAMED_MAX]
        if len(missing) > NAMED_MAX:
            outcome.messages.append(f"{len(missing) - NAMED_MAX} more partitions are not complete")
        outcome.messages += known_losses(status.topics)
        outcome.differences = await _spot_check(mirrors, command.name, copies, outcome)
        outcome.late, doubts = await _checks(mirrors, command.name).late_records(lambda name: True)
        outcome.messages += map(_doubt, doubts)
    outcome.messages += map(_sentence, await _copy_the_rest(mirrors, command.name))
    return outcome


async def _sync_outgoing(mirrors: Mirrors, name: str, settings: MirrorSettings) -> Outcome:
    from millstream.broker.mirrors.outgoing import sync_now

    # First, because the offsets of groups can only be translated for records that were sent before.
    [status] = await _described(mirrors, name)
    skipped, ends = await sync_now(name, settings, mirrors.services)
    skipped += [each for each in status.skipped if each.kind in ("topic", "partition")]
    outcome = Outcome(
        messages=[*map(_sentence, skipped), *known_losses(status.topics)],
        refusals=not_sent(status.topics, ends) if status.topics else ["nothing is copied yet"],
    )
    if not outcome.refusals:
        outcome.differences = await _spot_check(mirrors, name, status.topics, outcome)
    return outcome


async def _copy_schemas(mirrors: Mirrors, command: CopySchemas) -> Outcome:
    services, refusals = mirrors.services, []
    for name, link in list(mirrors.links.items()):
        try:
            await copy_new_schemas(MirrorRun(link.mirror, link.settings, services, link.source, {}))
        except FAILURES as error:
            refusals.append(f"{name}: {error}")
    return Outcome(refusals=refusals)


def _sentence(skipped: Skipped) -> str:
    return f"Not copied: {skipped.kind} {skipped.name}: {skipped.why}."


def _doubt(skipped: Skipped) -> str:
    return f"Not checked: {skipped.kind} {skipped.name}: {skipped.why}."


async def _copy_the_rest(mirrors: Mirrors, name: str) -> list[Skipped]:
    """Copy groups, settings and permissions without waiting for the next refresh. Returns what was skipped."""
    link = _link(mirrors, name)
    metadata = await link.source.metadata()
    require_same_cluster(link.mirror, metadata)
    wanted = wanted_topics(link.settings, metadata)
    if name not in mirrors.refreshers:
        link.source.forget()
    run = MirrorRun(link.mirror, link.settings, mirrors.services, link.source, wanted)
    run.states = (MirrorState.MIRRORING, MirrorState.PAUSED)
    await copy_the_rest(run)
    try:
        await sync_schema_settings(run)
    except FAILURES as error:
        run.skip("schema settings", ALL, str(error))
    return run.skipped


_COMMANDS: dict[type, Callable[[Mirrors, Any], Awaitable[Outcome]]] = {
    CreateMirror: _create,
    AlterMirror: _alter,
    DeleteMirror: _delete,
    ChangeTopics: _change,
    SyncMirror: _sync,
    CopySchemas: _copy_schemas,
}
