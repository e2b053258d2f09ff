"""Kafka settings that this broker does not have.

A `server.properties` or compose file written for Kafka should start here, but must not request a feature that is
silently missing. There are five groups:

- MEANINGLESS: settings of the JVM, thread pools or ZooKeeper. Accepted with one warning for all of them.
- WITHOUT_EFFECT: settings that tune a feature that does not exist here yet, such as two-phase commit. Accepted
  with one warning for all of them.
- TRANSLATED: limits that other settings enforce here.
- REPLACED: settings that Kafka 3.0 removed. Refused unless their replacement is set, too.
- UNSUPPORTED: settings that enable a missing feature, such as a topic policy. Refused unless the value leaves the
  feature off, or `ignore.unsupported.settings` names them. Those of PROTECTIONS are only refused for a listener that
  would use them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from millstream.broker.config.definition import Definition, UpdateMode, by_name
from millstream.broker.text.config_errors import ConfigError
from millstream.protocol.config_numbers import ConfigType

# Kafka's throttle for moves between data directories. It has no effect here, but must be accepted, because tools set it
# together with the replication throttles.
DIRECTORY_RATE = "replica.alter.log.dirs.io.max.bytes.per.second"

MEANINGLESS_PREFIXES = (
    "zookeeper.",
    "password.encoder.",
    "controller.performance.",
    "internal.metadata.",
    "remote.log.manager.task.retry.",
    "kafka.metrics.",
    "metrics.",
    "sasl.kerberos.kinit.",
    "sasl.kerberos.min.",
    "sasl.kerberos.ticket.",
    "sasl.login.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.",
    "sasl.oauthbearer.header.",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    "sasl.oauthbearer.jwt.",
)
MEANINGLESS = frozenset(
    [
        "max.request.partition.size.limit",
        "num.io.threads",
        "queued.max.requests",
        "socket.listen.backlog.size",
        "num.network.threads",
        "background.threads",
        "num.replica.alter.log.dirs.threads",
        "num.recovery.threads.per.data.dir",
        "log.cleaner.threads",
        "remote.log.manager.thread.pool.size",
        "remote.log.manager.expiration.thread.pool.size",
        "remote.log.manager.follower.thread.pool.size",
        "remote.log.reader.max.pending.tasks",
        "log.cleaner.io.buffer.size",
        "log.cleaner.io.buffer.load.factor",
        "socket.send.buffer.bytes",
        "socket.receive.buffer.bytes",
        "replica.socket.receive.buffer.bytes",
        "replica.fetch.min.bytes",
        "fetch.purgatory.purge.interval.requests",
        "producer.purgatory.purge.interval.requests",
        "delete.records.purgatory.purge.interval.requests",
        "share.fetch.purgatory.purge.interval.requests",
        "metric.reporters",
        "auto.include.jmx.reporter",
        "early.start.listeners",
        "group.coordinator.threads",
        "group.coordinator.background.threads",
        "group.coordinator.append.linger.ms",
        "group.coordinator.cached.buffer.max.bytes",
        "offsets.load.buffer.size",
        "transaction.state.log.load.buffer.size",
        "transaction.partition.verification.enable",  # always on
        "add.partitions.to.txn.retry.backoff.ms",
        "add.partitions.to.txn.retry.backoff.max.ms",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "share.coordinator.threads",
        "share.coordinator.load.buffer.size",
        "share.coordinator.append.linger.ms",
        "share.coordinator.cold.partition.snapshot.interval.ms",
        "share.coordinator.cached.buffer.max.bytes",
        "log.dir.failure.timeout.ms",
        "controlled.shutdown.enable",
        "controlled.shutdown.max.retries",
        "controlled.shutdown.retry.backoff.ms",
        "request.timeout.ms",
        "socket.connection.setup.timeout.ms",
        "socket.connection.setup.timeout.max.ms",
        "metadata.log.segment.bytes",
        "metadata.log.segment.ms",
        "metadata.max.retention.bytes",
        "metadata.max.retention.ms",
        "metadata.max.idle.interval.ms",
        "metadata.log.max.record.bytes.between.snapshots",
        "metadata.log.max.snapshot.interval.ms",
        "controller.quorum.append.linger.ms",
        "controller.socket.timeout.ms",
        "controller.quorum.election.backoff.max.ms",
        "controller.quorum.fetch.max.bytes",
        "controller.quorum.fetch.snapshot.max.bytes",
        "controller.quorum.fetch.timeout.ms",
        "controller.quorum.request.timeout.ms",
        "controller.quorum.retry.backoff.ms",
        "controller.quorum.retry.backoff.max.ms",
        "broker.id.generation.enable",
        "reserved.broker.max.id",
        "inter.broker.protocol.version",
        "log.message.format.version",
        "log.message.downconversion.enable",
        "sasl.oauthbearer.scope",
        "ssl.keystore.type",
        "ssl.protocol",
        "ssl.secure.random.implementation",
        "ssl.keymanager.algorithm",
        "ssl.truststore.type",
        "unstable.api.versions.enable",
        "unstable.feature.versions.enable",
        "confluent.support.metrics.enable",
        "log.initial.task.delay.ms",
        "producer.id.expiration.check.interval.ms",
        "unclean.leader.election.interval.ms",
        "remote.log.index.file.cache.ttl.ms",
        "group.share.initialize.retry.interval.ms",
    ]
)

WITHOUT_EFFECT_PREFIXES: Mapping[str, str] = {
    "transaction.two.phase.commit.": "two-phase commit",
    "quota.window.": "quotas with other windows",
    "alter.log.dirs.replication.quota.": "moving replicas between data directories",
    "controller.quota.": "quotas with other windows",
    "remote.log.storage.manager.": "other storage managers",
    "remote.log.metadata.": "other storage managers",
    "rlmm.config.": "other storage managers",
    "remote.log.manager.fetch.": "a limit on reads from the object store",
    "remote.log.manager.copy.quota.": "quotas with other windows",
}
WITHOUT_EFFECT: Mapping[str, str] = {
    "group.streams.num.warmup.replicas": "warm-up tasks of streams groups",
    "group.streams.max.warmup.replicas": "warm-up tasks of streams groups",
    "group.share.assignor.offload.enable": "assignors in other threads",
    "group.streams.assignors": "other assignors of streams groups",
    "group.streams.assignor.offload.enable": "assignors in other threads",
    "group.streams.topology.description.plugin.class": "descriptions of topologies",
    "group.consumer.assignor.offload.enable": "assignors in other threads",
    "leader.imbalance.per.broker.percentage": "a limit on the imbalance of leaders",
    "initial.broker.registration.timeout.ms": "a limit on the time to find a controller",
    DIRECTORY_RATE: "moving replicas between data directories",
    "server.max.startup.time.ms": "a limit on the time to find a controller",
    "follower.fetch.last.tiered.offset.enable": "followers that copy only what is not in the object store",
    "log.cleaner.io.max.bytes.per.second": "limiting compaction by rate",
}


@dataclass(frozen=True, slots=True)
class Unsupported:
    """The feature that a refused setting would enable, and the values that do not enable it."""

    feature: str
    harmless: tuple[str, ...] = ("",)

    def is_harmless(self, value: str) -> bool:
        """Whether `value` is accepted. As in Kafka, case does not matter."""
        return value.replace(" ", "").lower() in [one.lower() for one in self.harmless]


UNSUPPORTED: Mapping[str, Unsupported] = {
    "group.share.assignors": Unsupported("other assignors of share groups", ("simple",)),
    "group.share.persister.class.name": Unsupported(
        "other stores for share groups", ("org.apache.kafka.server.share.persister.DefaultStatePersister",)
    ),
    "group.share.dlq.manager.class.name": Unsupported(
        "other dead letter queues", ("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager",)
    ),
    "security.providers": Unsupported("Java security providers"),
    "ssl.provider": Unsupported("Java security providers", ("", "SunJSSE")),
    "ssl.trustmanager.algorithm": Unsupported(
        "custom checks of certificates", ("", "PKIX", "SunPKIX", "SunX509", "X509", "X.509", "IbmPKIX", "IbmX509")
    ),
    "sasl.oauthbearer.jwt.validator.class": Unsupported(
        "custom validators of tokens",
        (
            "",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
        ),
    ),
    "ssl.engine.factory.class": Unsupported("custom TLS engines"),
    "sasl.server.callback.handler.class": Unsupported(
        "custom callback handlers",
        (
            "",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
        ),
    ),
    "sasl.client.callback.handler.class": Unsupported("custom callback handlers"),
    "principal.builder.class": Unsupported(
        "a custom principal builder",
        ("", "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
    ),
    "controller.quorum.auto.join.enable": Unsupported("controllers that become voters by themselves", ("false",)),
    "metadata.log.dir": Unsupported("a separate metadata directory"),
    "cordoned.log.dirs": Unsupported("cordoning log directories"),
    "create.topic.policy.class.name": Unsupported("a topic policy"),
    "alter.config.policy.class.name": Unsupported("a config policy"),
    "client.quota.callback.class": Unsupported("a quota callback"),
    "config.providers": Unsupported("config providers"),
    "offsets.topic.compression.codec": Unsupported("compressing __consumer_offsets", ("0",)),
    "share.coordinator.state.topic.compression.codec": Unsupported("compressing __share_group_state", ("0",)),
}
# These change how a listener is protected. `listener_security.check_protections` decides about them.
TOKEN_VALIDATOR, TRUST_MANAGER = "sasl.oauthbearer.jwt.validator.class", "ssl.trustmanager.algorithm"
PROTECTIONS = ("security.providers", "ssl.provider", TRUST_MANAGER, TOKEN_VALIDATOR)
IGNORE_UNSUPPORTED = "ignore.unsupported.settings"

# Removed settings, each with its replacement. Compose files for Kafka 2 often contain them. A broker that ignored them
# would advertise a wrong address.
REPLACED: Mapping[str, str] = {
    "advertised.host.name": "advertised.listeners",
    "advertised.port": "advertised.listeners",
}

# Limits in ms, each with the settings that enforce it. It lowers their defaults.
TRANSLATED: Mapping[str, tuple[str, ...]] = {
    "log.flush.start.offset.checkpoint.interval.ms": ("log.flush.offset.checkpoint.interval.ms",),
    "log.message.timestamp.difference.max.ms": (
        "log.message.timestamp.before.max.ms",
        "log.message.timestamp.after.max.ms",
    ),
}


def translated_limits(
    settings: Mapping[str, str], definitions: Mapping[str, Definition], warnings: list[str]
) -> dict[str, str]:
    """The values that the TRANSLATED ones among `settings` give to this broker's own. Invalid ones get a warning."""
    found = {}
    for key in sorted(TRANSLATED.keys() & settings.keys()):
        for name in TRANSLATED[key]:
            try:
                limit = replace(definitions[name], name=key).parse(settings[key])
            except ConfigError as error:
                warnings.append(f"this setting is ignored: {error}")
                break
            if isinstance(limit, int) and limit < int(definitions[name].default or 0):
                found[name] = str(limit)
    return found


def kafka_only_names() -> list[str]:
    """The names of all settings in this module except the prefixes. Used to suggest a name for an unknown one."""
    return [*MEANINGLESS, *WITHOUT_EFFECT, *UNSUPPORTED, *REPLACED, *TRANSLATED]


def is_kafka_only(key: str) -> bool:
    return (
        key in MEANINGLESS
        or key in UNSUPPORTED
        or key in WITHOUT_EFFECT
        or key in REPLACED
        or key in TRANSLATED
        or key.startswith(MEANINGLESS_PREFIXES)
        or key.startswith(tuple(WITHOUT_EFFECT_PREFIXES))
    )


def describe_inert(key: str) -> str:
    """The documentation text for a Kafka setting that this broker accepts but ignores. It says why."""
    if key in PROTECTIONS:
        return f"Has no effect. Refused if a listener would rely on {UNSUPPORTED[key].feature}."
    if key in UNSUPPORTED:
        feature = UNSUPPORTED[key].feature
        return f"Has no effect. Only the default is accepted, because there is no support for {feature} yet."
    if key in MEANINGLESS or key.startswith(MEANINGLESS_PREFIXES):
        return "Has no effect. Accepted for compatibility with Kafka, which has it for a part that does not exist here."
    return f"Has no effect, because there is no support for {_feature(key)} yet. Accepted for compatibility with Kafka."


def check_kafka_only(settings: Mapping[str, str], others: Collection[str] = ()) -> list[str]:
    """Refuse settings that request a missing feature. Returns at most one warning per group of ignored settings.

    `settings` are the configured settings that only Kafka has. `others` are the names of the remaining configured
    settings, among which the replacement of a removed setting must be.
    """
    meaningless: list[str] = []
    without_effect: dict[str, list[str]] = {}
    for key, value in settings.items():
        if key in REPLACED and REPLACED[key] not in others:
            raise ConfigError(
                f"{key} was removed in Kafka 3.0: set {REPLACED[key]}=PLAINTEXT://host:port instead of {key}={value}",
                key=key,
            )
        if (unsupported := UNSUPPORTED.get(key)) is not None:
            if unsupported.is_harmless(value):
                continue
            if key not in PROTECTIONS:
                raise refusal(key, value)
            without_effect.setdefault(unsupported.feature, []).append(key)
        elif key in REPLACED or key in MEANINGLESS or key.startswith(MEANINGLESS_PREFIXES):
            meaningless.append(key)
        elif key not in TRANSLATED:
            without_effect.setdefault(_feature(key), []).append(key)
    warnings = []
    if meaningless:
        warnings.append(f"these settings do not apply to Millstream and are ignored: {', '.join(sorted(meaningless))}")
    if without_effect:
        listed = "; ".join(f"{feature}: {', '.join(sorted(keys))}" for feature, keys in without_effect.items())
        warnings.append(f"these settings have no effect, because their features are not supported yet ({listed})")
    return warnings


def refusal(key: str, value: str) -> ConfigError:
    """The error for one of UNSUPPORTED."""
    return ConfigError(
        f"{key}={_redacted(key, value)} is refused: there is no support for {UNSUPPORTED[key].feature} yet. To run "
        f"without it, set {IGNORE_UNSUPPORTED}={key}",
        key=key,
    )


def _feature(key: str) -> str:
    if key in WITHOUT_EFFECT:
        return WITHOUT_EFFECT[key]
    return next(feature for prefix, feature in WITHOUT_EFFECT_PREFIXES.items() if key.startswith(prefix))


def _redacted(key: str, value: str) -> str:
    return "(hidden)" if is_secret(key) else value


def is_secret(key: str) -> bool:
    """Whether the value of this setting is a secret that must not be shown. `key` may have a listener prefix."""
    return key.endswith(("password", "keystore.key", "secret.key", "jaas.config"))


# The dynamic broker settings of Apache Kafka 4.4 that have no effect here. Tools change them and read them back, so
# they are stored with Kafka's type and default.
_INERT: tuple[tuple[str, ConfigType, str | None], ...] = (
    ("background.threads", ConfigType.INT, "10"),
    ("config.providers", ConfigType.LIST, ""),
    ("cordoned.log.dirs", ConfigType.LIST, ""),
    ("follower.fetch.last.tiered.offset.enable", ConfigType.BOOLEAN, "false"),
    ("group.coordinator.cached.buffer.max.bytes", ConfigType.INT, "1048588"),
    ("log.cleaner.io.buffer.load.factor", ConfigType.DOUBLE, "0.9"),
    ("log.cleaner.io.buffer.size", ConfigType.INT, "524288"),
    ("log.cleaner.io.max.bytes.per.second", ConfigType.DOUBLE, "1.7976931348623157E308"),
    ("log.cleaner.threads", ConfigType.INT, "1"),
    ("metric.reporters", ConfigType.LIST, "org.apache.kafka.common.metrics.JmxReporter"),
    ("num.io.threads", ConfigType.INT, "8"),
    ("num.network.threads", ConfigType.INT, "3"),
    ("num.recovery.threads.per.data.dir", ConfigType.INT, "2"),
    (
        "principal.builder.class",
        ConfigType.CLASS,
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    ),
    ("remote.log.manager.expiration.thread.pool.size", ConfigType.INT, "10"),
    ("remote.log.manager.fetch.max.bytes.per.second", ConfigType.LONG, "9223372036854775807"),
    ("remote.log.manager.follower.thread.pool.size", ConfigType.INT, "2"),
    (DIRECTORY_RATE, ConfigType.LONG, "9223372036854775807"),
    ("sasl.kerberos.kinit.cmd", ConfigType.STRING, "/usr/bin/kinit"),
    ("sasl.kerberos.min.time.before.relogin", ConfigType.LONG, "60000"),
    ("sasl.kerberos.ticket.renew.jitter", ConfigType.DOUBLE, "0.05"),
    ("sasl.kerberos.ticket.renew.window.factor", ConfigType.DOUBLE, "0.8"),
    ("sasl.login.refresh.buffer.seconds", ConfigType.SHORT, "300"),
    ("sasl.login.refresh.min.period.seconds", ConfigType.SHORT, "60"),
    ("sasl.login.refresh.window.factor", ConfigType.DOUBLE, "0.8"),
    ("sasl.login.refresh.window.jitter", ConfigType.DOUBLE, "0.05"),
    ("share.coordinator.cached.buffer.max.bytes", ConfigType.INT, "1048588"),
    ("ssl.engine.factory.class", ConfigType.CLASS, None),
    ("ssl.keymanager.algorithm", ConfigType.STRING, "SunX509"),
    ("ssl.keystore.type", ConfigType.STRING, "JKS"),
    ("ssl.protocol", ConfigType.STRING, "TLSv1.3"),
    ("ssl.provider", ConfigType.STRING, None),
    ("ssl.secure.random.implementation", ConfigType.STRING, None),
    ("ssl.trustmanager.algorithm", ConfigType.STRING, "PKIX"),
    ("ssl.truststore.type", ConfigType.STRING, "JKS"),
    ("transaction.partition.verification.enable", ConfigType.BOOLEAN, "true"),
)

INERT_DEFINITIONS: Mapping[str, Definition] = by_name(
    Definition(name=name, type=type, default=default, doc=describe_inert(name), update=UpdateMode.CLUSTER_WIDE)
    for name, type, default in _INERT
)
