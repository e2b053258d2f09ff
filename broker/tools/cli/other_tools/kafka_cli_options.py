"""What the options of Kafka's own tools mean in our commands. `kafka_cli_compat` translates with these tables."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from millstream.broker.tools.cli.other_tools.console_client_options import consumer_options, producer_options
from millstream.broker.tools.cli.other_tools.kafka_cli_rewrites import (
    as_arguments,
    config_entity,
    election,
    feature_levels,
    group_filters,
    new_voter,
    quota_entities,
)
from millstream.broker.tools.cli.partitions.reassignment_files import read_partitions, read_topics
from millstream.broker.tools.cli.records.console_properties import NOT_TUNED, consumer_properties, producer_properties
from millstream.broker.tools.cli.topics.patterns import name_filters, names_or_patterns


@dataclass(frozen=True, slots=True)
class Translation:
    """Kafka's options for one command, in addition to the command's own options.

    flags             Kafka's flag -> our arguments
    options           Kafka's option with a value -> our option; the value follows it
    defaults          option whose value can be left out -> the value that it then has
    ignored           option with a value -> why it has no effect, which the command says
    ignored_flags     the same for a flag
    unsupported       Kafka's option -> what to use instead
    first_argument    inserted before the first argument if that is not an option
    rewrite           replaces options that depend on each other, before all others
    properties        replaces NAME=VALUE properties, after all other options; also gets the typed arguments
    """

    flags: Mapping[str, Sequence[str]] = field(default_factory=dict)
    options: Mapping[str, Sequence[str]] = field(default_factory=dict)
    defaults: Mapping[str, str] = field(default_factory=dict)
    ignored: Mapping[str, str] = field(default_factory=dict)
    ignored_flags: Mapping[str, str] = field(default_factory=dict)
    unsupported: Mapping[str, str] = field(default_factory=dict)
    first_argument: Sequence[str] = ()
    rewrite: Callable[[Sequence[str]], list[str]] = list
    properties: Callable[[list[str], Sequence[str]], list[str]] = lambda translated, typed: translated

    def option_names(self) -> set[str]:
        """Kafka's options in these tables. Those that only `rewrite` reads are in `REWRITTEN_OPTIONS`."""
        return {*self.flags, *self.options, *self.ignored, *self.ignored_flags, *self.unsupported}


_QUOTAS = Translation(flags={"--alter": ()}, options={"--add-config": ()}, rewrite=quota_entities)
_TOPIC = Translation(options={"--topic": ()})
_TOPICS = Translation(options={"--topic": ()}, rewrite=names_or_patterns)
_USER = Translation(options={"--entity-name": (), "--user": ()})
_GROUP = Translation(options={"--group": ()})
_PLAN = Translation(options={"--reassignment-json-file": ()})
_BROKERS = {"--broker-list": ("--bootstrap-server",)}
_ACLS = Translation(
    flags={"--force": ()},  # nothing is asked under this tool's name
    ignored_flags={"--idempotent": "since Kafka 2.8, idempotent producers need no permission of their own"},
    options={
        "--allow-principal": ("--allow",),
        "--deny-principal": ("--deny",),
        "--resource-pattern-type": ("--pattern",),
    },
)

TRANSLATIONS: Mapping[str, Translation] = {
    # kafka-server-start server.properties --override num.partitions=8
    "serve": Translation(
        options={"--override": ("--set",)},
        first_argument=("--config",),
    ),
    "consume": Translation(
        # The short options are those of kcat. This command stops at the end of the topic without -e.
        flags={
            "--from-beginning": ("--from", "beginning"),
            "-C": (),
            "-e": (),
            "-q": (),
            "-u": (),
            "-J": ("--json",),
        },
        options={
            "--topic": (),
            "-t": (),
            "-c": ("--max-messages",),
            "--num": ("--max-messages",),
            "--limit": ("--max-messages",),
            "--offset": ("--from",),
            "--include": ("--regex",),
            "--whitelist": ("--regex",),
            "--consumer.config": ("--command-config",),
            **_BROKERS,
        },
        ignored_flags={"--skip-message-on-error": "a record that cannot be decoded is printed as it is"},
        properties=consumer_properties,
        unsupported={
            "--tail": "use --from -5 for the last 5 records of each partition",
            "--output": "use --format json, or another format",
            "--grep": "search in the output, as in `millstream consume orders | grep text`",
        },
        rewrite=consumer_options,
    ),
    "produce": Translation(
        flags={"-e": (), "-q": (), "-Z": ("--tombstones",)},
        ignored_flags={"--sync": "records are sent in batches, and the command waits for them before it ends"},
        options={
            "--topic": (),
            "-t": (),
            "-l": ("--file",),
            "--compression-codec": ("--compression",),
            "--request-required-acks": ("--acks",),
            "--producer.config": ("--command-config",),
            **_BROKERS,
        },
        defaults={"--compression-codec": "gzip"},
        ignored=dict.fromkeys(
            (
                "--batch-size",
                "--max-block-ms",
                "--max-memory-bytes",
                "--max-partition-memory-bytes",
                "--message-send-max-retries",
                "--metadata-expiry-ms",
                "--request-timeout-ms",
                "--retry-backoff-ms",
                "--socket-buffer-size",
            ),
            NOT_TUNED,
        ),
        properties=producer_properties,
        unsupported=dict.fromkeys(
            ("--message", "--value"), "values are read from standard input: echo hello | millstream produce greetings"
        ),
        rewrite=producer_options,
    ),
    "offsets": Translation(
        options={"--topic": (), "--time": ("--at",), **_BROKERS},
        flags={"--exclude-internal-topics": ("--exclude-internal",)},
        rewrite=names_or_patterns,
    ),
    "topics list": Translation(flags={"--exclude-internal": ()}, rewrite=name_filters),
    "topics create": _TOPIC,
    "topics describe": Translation(
        options={"--topic": ()},
        ignored={"--partition-size-limit-per-response": "all partitions are read with one request"},
        rewrite=names_or_patterns,
    ),
    "topics alter": replace(
        _TOPICS,
        unsupported={
            "--replica-assignment": "add the partitions, and then use `millstream partitions move`",
            **dict.fromkeys(("--config", "--delete-config"), "use `millstream configs alter topic`"),
        },
    ),
    "topics delete": _TOPICS,
    # kafka-delete-records asks for no confirmation, so its option also implies --yes.
    "records delete": Translation(
        options={"--offset-json-file": ("--yes", "--file"), "--offset": ("--to-offset",)},
        unsupported=dict.fromkeys(("--partition", "-p"), "name it with the topic: orders:0"),
    ),
    "groups list": Translation(defaults={"--state": "", "--type": ""}, rewrite=group_filters),
    "groups describe": Translation(
        flags={"--offsets": ()}, ignored_flags={"--verbose": "--members and --json show more"}, options={"--group": ()}
    ),
    "groups delete": _GROUP,
    "groups delete-offsets": _GROUP,
    "groups reset-offsets": _GROUP,
    "acls list": _ACLS,
    "acls create": _ACLS,
    "acls delete": _ACLS,
    "users list": _USER,
    "users alter": _USER,
    "users set": Translation(
        unsupported=dict.fromkeys(
            ("--password", "-p"),
            "others could see it. The command asks for it, or reads it from standard input: < password.txt",
        )
    ),
    "quotas list": Translation(rewrite=partial(quota_entities, is_filter=True)),
    "quotas set": _QUOTAS,
    "quotas delete": _QUOTAS,
    "configs describe": Translation(rewrite=config_entity),
    "configs alter": Translation(rewrite=config_entity),
    "partitions plan": Translation(
        options={"--broker-list": ("--to",)}, rewrite=as_arguments("--topics-to-move-json-file", read_topics)
    ),
    "partitions apply": replace(
        _PLAN, ignored={"--replica-alter-log-dirs-throttle": "this command moves nothing between directories"}
    ),
    "partitions status": _PLAN,
    "partitions sizes": Translation(
        flags={"--describe": ()},
        options={"--broker-list": ("--nodes",)},
        rewrite=as_arguments("--topic-list", lambda names: filter(None, names.split(","))),
    ),
    "partitions cancel": Translation(rewrite=as_arguments("--reassignment-json-file", read_partitions)),
    "partitions elect-leaders": Translation(
        flags={"--all-topic-partitions": ()}, options={"--admin.config": ("--command-config",)}, rewrite=election
    ),
    "quorum describe": Translation(
        flags={"--replication": ()}, ignored_flags={"--human-readable": "the table has no timestamps"}
    ),
    "quorum add": Translation(rewrite=new_voter),
    "quorum remove": Translation(options={"--controller-id": (), "--controller-directory-id": ("--directory-id",)}),
    "features upgrade": Translation(rewrite=feature_levels),
    "features downgrade": Translation(rewrite=feature_levels),
    "cluster unregister": Translation(options={"--id": ()}),
    "transactions describe": Translation(options={"--transactional-id": ()}),
    "transactions find-hanging": Translation(
        options={"--topic": ()}, unsupported={"--broker-id": "this command searches the partitions of all brokers"}
    ),
    "transactions abort": Translation(
        options={"--topic": ()},
        unsupported=dict.fromkeys(
            ("--producer-id", "--producer-epoch", "--coordinator-epoch"), "use --start-offset; brokers need Kafka 3.0"
        ),
    ),
}

# By command: an option, and the one that makes it pointless. The command says so, because scripts may have both.
OVERRULED: Mapping[str, Mapping[str, str]] = {
    "topics list": {"--json": "--names", "--sizes": "--names"},
    "groups list": {"--json": "--names"},
    "groups reset-offsets": {"--json": "--export"},
    "quorum describe": {"--json": "--status"},
    "consume": {"--format": "--json", "--key-separator": "--json"},
    "produce": {"--partitioner": "--partition"},
    "health": {"--live": "--safe-to-stop"},
    "config example": {"--nodes": "--hosts"},
    "mirrors promote": {"--wait": "--dry-run"},
    "users set": {"--bootstrap-server": "--data"},
}

# Kafka's tools have an option for these actions (`--list`), or a subcommand that may follow other options. Ours have a
# subcommand, which comes first.
ACTIONS: Mapping[str, Mapping[str, str]] = {
    "users": {"--describe": "list", "--alter": "alter"},
    "configs": {"--describe": "describe", "--alter": "alter"},
    "topics": {
        "--list": "list --names",
        "--create": "create",
        "--describe": "describe",
        "--alter": "alter",
        "--delete": "delete",
    },
    "groups": {
        "--list": "list --list",  # `group_filters` chooses between names and a table
        "--describe": "describe",
        "--delete": "delete",
        "--delete-offsets": "delete-offsets",
        "--reset-offsets": "reset-offsets",
    },
    "acls": {"--list": "list", "--add": "create", "--remove": "delete"},
    "quotas": {"--describe": "list", "--delete-config": "delete", "--alter": "set"},
    "transactions": {name: name for name in ("list", "describe", "find-hanging", "abort")},
    "partitions": {
        "--generate": "plan",
        "--execute": "apply",
        "--verify": "status",
        "--cancel": "cancel",
        "--list": "list",
    },
    "quorum": {"describe": "describe", "add-controller": "add", "remove-controller": "remove"},
    "features": {"describe": "list", "upgrade": "upgrade", "downgrade": "downgrade", "disable": "downgrade"},
    "cluster": {"cluster-id": "id", "list-endpoints": "describe", "unregister": "unregister"},
}
