"""The groups of an outgoing mirror: copies their settings, and their offsets after translating them.

This runs on a thread of its own. So copying records does not wait for a group coordinator, and copying groups does not
wait for a transaction coordinator.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Collection, Mapping
from contextlib import closing, suppress
from functools import partial
from itertools import islice, zip_longest

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log, ProducedCopies
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.mirrors import Skipped
from millstream.broker.event_loop.task_failures import note_failure, note_success
from millstream.broker.extensions.mirrors.outgoing.offsets import PartitionOffsets, read_current_table
from millstream.broker.extensions.mirrors.outgoing.sent_topics import sent_topics
from millstream.broker.extensions.mirrors.outgoing.target import Target
from millstream.broker.extensions.mirrors.outgoing.topics import empty_copies
from millstream.broker.extensions.mirrors.own_client import own_client
from millstream.broker.extensions.mirrors.sync.acl_rules import name_missing_acls
from millstream.broker.extensions.mirrors.sync.cluster_differences import name_cluster_differences, name_fewer_replicas
from millstream.broker.extensions.mirrors.sync.group_offsets import GroupCopier
from millstream.broker.extensions.mirrors.sync.group_settings import copy_group_settings
from millstream.broker.extensions.mirrors.sync.left_out import name_left_out
from millstream.broker.extensions.mirrors.sync.remarks import Skip, skipped_by
from millstream.broker.handler_support import Services
from millstream.broker.operations.mirror_settings import CLIENT_ID, MirrorSettings
from millstream.broker.platform.cores import run_on_any_core
from millstream.protocol import ErrorCode, KafkaError, ProtocolError, TopicPartition

logger = logging.getLogger(__name__)

# To translate an offset that the offset table does not cover, at most this many records of both clusters are compared.
COMPARED_MAX = 200_000
# The group thread waits two refresh intervals plus this time for the record thread to pass it the offset table. After
# that, it reads the table from the target.
OFFER_S_MAX = 2.0


class GroupRefresher:
    """The thread that copies groups.

    It runs from its creation until `stop`. `skipped` has what the last refresh did not copy."""

    def __init__(self, name: str, settings: MirrorSettings, services: Services) -> None:
        self.skipped: list[Skipped] = []
        self._name, self._settings, self._services = name, settings, services
        self._offered: Mapping[TopicPartition, PartitionOffsets] | None = None
        self._clients: tuple[Client, ...] = ()
        self._is_stopped = False
        self._changed = threading.Condition()
        self._loop = asyncio.get_running_loop()
        self.thread = threading.Thread(target=self._run, name=f"mirror-{name}-groups", daemon=True)
        self.thread.start()

    def offer(self, table: Mapping[TopicPartition, PartitionOffsets]) -> None:
        """Wake the thread to copy the groups, translating offsets with `table`. Do not change `table` afterwards."""
        with self._changed:
            self._offered = table
            self._changed.notify()

    def stop(self) -> None:
        """Stop the thread, without waiting for it."""
        with self._changed:
            self._is_stopped = True
            self._changed.notify()
        for client in self._clients:
            client.abandon()

    def _run(self) -> None:
        if self._settings.mirror_merge:
            return  # the groups of a centre are its own
        run_on_any_core()
        wait_s = 2 * self._settings.mirror_metadata_refresh_interval_ms / 1000 + OFFER_S_MAX
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._is_stopped or self._offered is not None, wait_s)
                table, self._offered = self._offered, None
            if self._is_stopped:
                return
            self.skipped = skipped_by(partial(self._refresh, table))

    def _refresh(self, table: Mapping[TopicPartition, PartitionOffsets] | None, skip: Skip) -> None:
        settings, services = self._settings, self._services
        try:
            target = Target(self._name, settings, services.metadata.image)
            with closing(own_client(services, CLIENT_ID)) as own, closing(target):
                self._clients = own, target
                if self._is_stopped:  # `stop` may have missed these clients
                    return
                if table is None:
                    table = read_current_table(target, self._name, services.metadata.image)
                    table = {one: offsets for one, offsets in table.items() if settings.includes_topic(one[0])}
                sent = [topic.name for topic in sent_topics(settings.texts, services.metadata.image)]
                copy_all_but_topics(settings, sent, table, skip, own, target)
        except (ClientError, KafkaError, ProtocolError, OSError) as error:
            skip("groups", "all", str(error))
        except BaseException as error:
            with suppress(RuntimeError):  # the event loop has ended
                self._loop.call_soon_threadsafe(note_failure, self._loop, "groups of mirrors", error, self._name)
            logger.exception("copying the groups of the mirror %s has failed", self._name)
            skip("groups", "all", "an internal error, see the log of the node")
        else:
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(note_success, self._loop, "groups of mirrors", self._name)


class Translator:
    """Translates a group's offset in this cluster to the target.

    The result is never too high, so no record is missed. The constructor raises ClientError or KafkaError."""

    def __init__(
        self,
        settings: MirrorSettings,
        topics: Collection[str],
        table: Mapping[TopicPartition, PartitionOffsets],
        skip: Skip,
        own: Client,
        target: Client,
    ) -> None:
        self._settings, self._table, self._skip = settings, table, skip
        self._own, self._target = own, target
        # A group needs its offset in an empty partition, too. Without one, a consumer begins at the latest offset by
        # default, and skips the records that were written before it started.
        self.empty = empty_copies(settings, topics, {one for one, offsets in table.items() if offsets.runs}, target)

    def __call__(self, partition: TopicPartition, offset: int) -> int | None:
        """The offset at the target for `offset` here.

        None if nothing was copied yet, unless the target's partition is empty. Raises ClientError or KafkaError."""
        if partition in self.empty:
            return self.empty[partition]
        offsets = self._table.get(partition)
        if offsets is None or (around := offsets.around(offset)) is None:
            return None if offsets is None else offsets.translate(offset)
        before, after = around
        translated, is_exact = before.target + before.records, False
        here, there = Log(self._own, partition), Log(self._target, self._settings.at_target(partition))
        with ignoring(ErrorCode.OFFSET_OUT_OF_RANGE):
            translated, is_exact = _follow(
                here, before.source + before.records, offset, there, translated, after.target
            )
        if not is_exact:
            why = f"the two sides have other records before it by now. A group gets some again, from {translated} on"
            self._skip("offset", f"{offset} in {here}", why)
        return translated


def _follow(here: Log, start: int, offset: int, there: Log, translated: int, end: int) -> tuple[int, bool]:
    """Translate `offset` by comparing the records of both logs, from `start` here and from `translated` there.

    Returns the target's offset after the last matching record, and whether all records before `offset` matched."""
    copies, produced = islice(there.records(translated, end), COMPARED_MAX), ProducedCopies(there)
    for record, copy in zip_longest(here.records(start, offset), copies):
        if record is None:
            break
        if copy is None or not produced.match(record, copy):
            return translated, False
        translated = copy.offset + 1
    return translated, True


def copy_all_but_topics(
    settings: MirrorSettings,
    sent: Collection[str],
    table: Mapping[TopicPartition, PartitionOffsets],
    skip: Skip,
    own: Client,
    target: Client,
) -> None:
    """Copy the settings and offsets of groups, for the topics in `sent` that have a copy.

    Also reports differences in ACLs, replication factors and cluster-wide settings, which are not copied.
    Raises ClientError or KafkaError."""
    translator = Translator(settings, sent, table, skip, own, target)
    topics = {topic for topic, _ in (*table, *translator.empty)}
    try:
        copy_group_settings(settings, topics, skip, own, target)
    except (ClientError, KafkaError) as error:
        skip("group settings", "all", str(error))
    copier = GroupCopier(settings, skip, topics, translator)
    try:
        copier.copy_groups(own, target)
        copier.copy_share_groups(own, target)
    except KafkaError as error:
        skip("group offsets", "all", str(error))
    name_missing_acls(settings, skip, own, target)
    name_fewer_replicas(settings, topics, skip, own, target)
    name_cluster_differences(skip, own, target)
    name_left_out(settings, topics, skip, own, target)
