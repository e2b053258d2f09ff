"""The topic of `millstream bench`: its default size, and who removes it.

| topic | created | removed |
|---|---|---|
| named with --topic | if it is missing | only with --delete-topic-after |
| not named, and `millstream-bench` exists | no | only with --delete-topic-after |
| not named | `millstream-bench-` and a random suffix | always, also after a failure or an interrupt |

The suffix makes sure that a run removes only its own topic, even if several run at once.
"""

from __future__ import annotations

import dataclasses
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, TimedOut
from millstream.broker.client.releases import release_of
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.broker.tools.bench.cluster import RETRY_INTERVAL_S, wait_for_leaders
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.run import prepare_topic, require_topic
from millstream.protocol import ApiKey, ErrorCode, KafkaError, ProtocolError

CLUSTER_DEFAULT = -1
# The first version of CreateTopics that accepts -1 for the cluster's default replication factor (KIP-464).
DEFAULTS_MIN_VERSION = 4
REPLICAS_ON_OLD_BROKERS_MAX = 3
# For how long the removal of the topic is tried again, whatever --request-timeout-ms is.
REMOVAL_S_MAX = 30.0
# Errors of CreateTopics after which the topic may exist nevertheless.
_UNCERTAIN = (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_CONTROLLER, ErrorCode.UNKNOWN_SERVER_ERROR)


@dataclass(frozen=True, slots=True)
class TopicWishes:
    """What the command line says about the topic. None means that the option was not given."""

    name: str | None = None
    partitions: int | None = None
    replicas: int | None = None


@dataclass(frozen=True, slots=True)
class ChosenTopic:
    """The topic of a run. `options` have its name and size."""

    options: BenchOptions
    is_new: bool
    is_temporary: bool


@contextmanager
def topic_for_run(
    client: Client, options: BenchOptions, wishes: TopicWishes, warn: Callable[[str], None]
) -> Iterator[ChosenTopic]:
    """A topic that exists during the `with` block. `warn` is called if it cannot be removed completely.

    Metadata mode creates its own topics. It gets a sample topic of the same size, which the result describes."""
    options = _sized_for_cluster(client, options, wishes)
    exists = options.mode != "metadata" and _exists(client, options.topic)
    is_temporary = options.mode == "metadata" or (wishes.name is None and not exists)
    own: list[str] = []
    try:
        if is_temporary:
            options = _create_temporary(client, options, own)
        elif options.mode == "consume":
            require_topic(client, options.topic)
        else:
            if options.delete_topic_after and not exists:
                own.append(options.topic)
            if not prepare_topic(client, options):
                own.clear()
        # This function creates and deletes the topic, so the run itself must not.
        for_run = dataclasses.replace(options, create_topic=False, delete_topic_after=False)
        yield ChosenTopic(for_run, is_new=not exists, is_temporary=is_temporary)
        if options.delete_topic_after and not own:
            delete_topic(client, options.topic)
    finally:
        for name in own:
            _remove(client, name, warn)


def _sized_for_cluster(client: Client, options: BenchOptions, wishes: TopicWishes) -> BenchOptions:
    """The options with the topic's size filled in.

    By default, every broker leads as many partitions as one request has."""
    brokers = len(client.retry(client.brokers))
    replicas = CLUSTER_DEFAULT if wishes.replicas is None else wishes.replicas
    newest_version = client.any().api_versions.get(ApiKey.CREATE_TOPICS, (0, 0))[1]
    if replicas == CLUSTER_DEFAULT and newest_version < DEFAULTS_MIN_VERSION:
        replicas = min(brokers, REPLICAS_ON_OLD_BROKERS_MAX)
    partitions = wishes.partitions or max(brokers, 1) * options.partitions_per_request
    return dataclasses.replace(options, partitions=partitions, replication_factor=replicas)


def _exists(client: Client, topic: str) -> bool:
    [found] = client.retry(lambda: client.metadata([topic])).topics
    return found.error_code in (ErrorCode.NONE, ErrorCode.LEADER_NOT_AVAILABLE)


def _create_temporary(client: Client, options: BenchOptions, own: list[str]) -> BenchOptions:
    """Create the topic of this run.

    Returns the options with the name of the new topic. As soon as the topic may exist, its name is in `own`,
    the list of topics that the caller removes."""
    unique = dataclasses.replace(options, topic=f"{options.topic}-{os.urandom(3).hex()}")
    own.append(unique.topic)
    try:
        _create(client, unique)
    except KafkaError as error:
        if error.code is ErrorCode.TOPIC_ALREADY_EXISTS:
            return unique  # the name is random, so an attempt whose response was lost has created it
        if error.code not in _UNCERTAIN:
            own.clear()
        if error.code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED or options.mode == "metadata":
            raise
        # Try the name without the suffix: the user's ACLs may allow only that name.
        _create(client, options)
        own.append(options.topic)
        return options
    return unique


def _create(client: Client, options: BenchOptions) -> None:
    if options.metadata_step == "auto-create":
        wait_for_leaders(client, options.topic, create=True)
        return
    # Without the delay, the space returns at once. Hosted Kafka services may refuse this setting.
    is_millstream = release_of(client.retry(client.any)) is not None
    create_topic(
        client,
        options.topic,
        partitions=options.partitions,
        replication_factor=options.replication_factor,
        configs=({"file.delete.delay.ms": "0"} if is_millstream else {}) | options.topic_configs,
    )


def _remove(client: Client, topic: str, warn: Callable[[str], None]) -> None:
    client.disconnect()  # an interrupt may have left a response unread
    remains = f"To remove it, run: millstream topics delete {topic}"
    try:
        _delete(client, topic)
    except (ClientError, KafkaError, ProtocolError) as error:
        warn(f"cannot remove the topic of this run: {error}. {remains}")
    except KeyboardInterrupt:
        warn(f"the topic of this run may remain. {remains}")
        raise


def _delete(client: Client, topic: str) -> None:
    """Delete the topic if it exists. The load may have left the cluster busy, or without a controller."""
    deadline = time.monotonic() + REMOVAL_S_MAX
    while True:
        try:
            delete_topic(client, topic)
            return
        except (TimedOut, KafkaError) as error:
            if isinstance(error, KafkaError) and error.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                return
            if (isinstance(error, KafkaError) and not error.code.retriable) or time.monotonic() > deadline:
                raise
        client.disconnect()
        time.sleep(RETRY_INTERVAL_S)
