"""Reads the set-up of a node, and finds its mistakes before the node changes anything on its disk.

`millstream apply` lets the brokers validate its plan. A node that starts has no broker to ask yet, so this module
applies the same rules with the node's configuration.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from millstream.broker.config import BrokerConfig, ConfigError, effective_topic_configs, validate_topic_configs
from millstream.broker.config.group_configs import check_group_changes, group_definition
from millstream.broker.controller.client_quotas import check_quota, read_entity
from millstream.broker.metadata import MetadataImage, topic_name_problem
from millstream.broker.operations.mirror_settings import parse_settings, require_named_token
from millstream.broker.operations.site_schemas import why_refused
from millstream.broker.schemas.parsing import supported_types
from millstream.broker.setup import Setup, SetupError, read_setup, topics_from_variable
from millstream.broker.setup.description import Group, Place, Quota, Setting, Subject, Topic, texts_of
from millstream.broker.setup.plan import SetupPlan
from millstream.broker.setup.reader import PARTITIONS_MAX
from millstream.broker.setup.record_files import check_lines, read_records
from millstream.broker.setup.subjects import EmptyRegistry, Subjects
from millstream.broker.setup.topics import check_collisions
from millstream.broker.text.printing import count_text
from millstream.protocol import KafkaError

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class StartSetup:
    """What setup.file and create.topics ask for. `warnings` are about their seed data."""

    of_file: Setup
    of_variable: Setup
    warnings: Sequence[str] = ()


def checked_setup(config: BrokerConfig, *, metadata: MetadataImage | None, brokers_max: int | None) -> StartSetup:
    """Read the set-up of a node, and check it. Raises SetupError.

    `metadata` is the cluster's metadata, or None if this node does not have them yet. Checks that depend on dynamic
    broker settings are then skipped. `brokers_max` is None if any number of brokers can join."""
    replicas_max = config.test_replicas_max
    of_file = read_setup(config.setup_file, with_mirrors=replicas_max is None) if config.setup_file else Setup()
    of_file = of_file.with_replicas_max(replicas_max)
    of_variable = _with_possible_replicas(topics_from_variable(config.create_topics), brokers_max)
    setup = of_variable | of_file
    in_force = None
    if metadata is not None:
        in_force = config.with_dynamic(
            default=metadata.default_broker_configs(), broker=metadata.broker_configs(config.node_id)
        )
    _check_features(setup, config)
    check_collisions(setup.topics)
    for group in setup.groups.values():
        _check_group(group, in_force)
    for quota in setup.quotas.values():
        _check_quota(quota)
    for mirror in setup.mirrors.values():
        with _at(mirror.place, mirror.settings):
            require_named_token(parse_settings(mirror.texts), config)
    for subject in setup.schemas.values():
        if why := why_refused({name: mirror.texts for name, mirror in setup.mirrors.items()}, subject.name):
            raise SetupError(subject.place, why)
    subjects = _checked_subjects(setup.schemas)
    warnings: list[str] = []
    for topic in setup.topics.values():
        _check_topic(topic, config)
        if metadata is None or topic.name not in metadata.topics_by_name:
            _check_replicas(topic, in_force or config, brokers_max)
            warnings += _check_records(topic, in_force, subjects)
        else:
            _check_records(replace(topic, partitions=None), None, subjects)
    return StartSetup(of_file, of_variable, warnings)


def _with_possible_replicas(setup: Setup, brokers_max: int | None) -> Setup:
    """Lower each topic's replication factor to `brokers_max`, with a warning.

    Compose files with KAFKA_CREATE_TOPICS often come from larger clusters, and should also work with a single node."""
    possible = setup.with_replicas_max(brokers_max)
    for name, topic in possible.topics.items():
        if topic.replicas and topic != setup.topics[name]:
            logger.warning("%s: the topic gets %s", topic.place, count_text(topic.replicas.number, "replica"))
    return possible


def _check_features(setup: Setup, config: BrokerConfig) -> None:
    if setup.acls and not config.authorizer_class_name:
        raise SetupError(
            next(iter(setup.acls.values())),
            "ACLs would have no effect, because this node has no authorizer: set "
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
    for subject in setup.schemas.values():
        if not config.schema_registry_enable:
            raise SetupError(
                subject.place,
                "schemas need the schema registry, which is off: set schema.registry.enable=true "
                "(KAFKA_SCHEMA_REGISTRY_ENABLE=true in a container)",
            )
        if subject.type not in supported_types():
            raise SetupError(subject.place, f"schemas of the type {subject.type} need Millstream's extra `schemas`")


def _check_group(group: Group, in_force: BrokerConfig | None) -> None:
    for name, setting in group.settings.items():
        with _at(setting.place):
            group_definition(name).parse(setting.value)
    if in_force is not None:
        with _at(group.place, group.settings):
            check_group_changes(in_force, {}, dict(texts_of(group.settings)))


def _check_quota(quota: Quota) -> None:
    try:
        entity = read_entity(list(quota.entity))
        for key, value in quota.values.items():
            check_quota(entity, key, value)
    except KafkaError as error:
        raise SetupError(quota.place, error.message) from None


def _check_topic(topic: Topic, config: BrokerConfig) -> None:
    if problem := topic_name_problem(topic.name):
        raise SetupError(topic.place, problem)
    with _at(topic.place, topic.settings):
        validate_topic_configs(texts_of(topic.settings), config=config)


def _check_replicas(topic: Topic, config: BrokerConfig, brokers_max: int | None) -> None:
    wanted = topic.replicas.number if topic.replicas else config.default_replication_factor or 1
    if brokers_max is not None and wanted > brokers_max:
        advice = "Without a number, it gets up to three" if topic.replicas else "Lower default.replication.factor"
        raise SetupError(
            (topic.replicas or topic).place,
            f"topic {topic.name} cannot have {wanted} replicas on {count_text(brokers_max, 'broker')}. {advice}",
        )


def _checked_subjects(schemas: Mapping[str, Subject]) -> Subjects | None:
    """Check the schemas of a set-up. None if they refer to subjects that only the registry has."""
    if any(referred not in schemas for each in schemas.values() for referred in each.references.values()):
        return None
    subjects = Subjects(schemas, EmptyRegistry())
    subjects.plan(SetupPlan())
    return subjects


def _check_records(topic: Topic, in_force: BrokerConfig | None, subjects: Subjects | None) -> Sequence[str]:
    """Returns the warnings about the records. Those that depend on the topic's settings need `in_force`."""
    if topic.records is None or subjects is None:
        return ()
    encoders = subjects.encoders(topic.name, topic.records)
    settings = texts_of(topic.settings)
    if in_force is None:
        return check_lines(topic.records, encoders, topic.partitions.number if topic.partitions else PARTITIONS_MAX)
    partitions = topic.partitions.number if topic.partitions else in_force.num_partitions
    effective = {name: str(value) for name, value in effective_topic_configs(in_force, settings).items()}
    if in_force.test_control_port >= 0:  # as `FirstRecords.without_retention` will do, if the records need it
        effective["retention.ms"] = "-1"
    summary = read_records(topic.records, encoders, partitions, effective)
    summary.check()
    return summary.warnings


@contextmanager
def _at(place: Place, settings: Mapping[str, Setting] | None = None) -> Iterator[None]:
    """Turn an invalid setting into a SetupError at that setting's line, or at `place` if it is not in `settings`."""
    try:
        yield
    except (ConfigError, KafkaError) as error:
        # A KafkaError about a setting wraps a ConfigError, which has the setting's name.
        refusal = error if isinstance(error, ConfigError) else error.__context__
        assert isinstance(refusal, ConfigError), error
        setting = (settings or {}).get(refusal.key or "")
        raise SetupError(setting.place if setting else place, str(refusal)) from None
