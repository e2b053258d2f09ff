"""The reference of APIs, from the versions and docstrings of their handlers."""

from __future__ import annotations

from millstream.broker.extensions.schemas import routes
from millstream.broker.handlers import CONTROLLER_APIS, CONTROLLER_VERSIONS, VERSIONS, docstring_of
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages import REQUESTS
from reference.markdown import GENERATED, table

# Programs in tests/toolchains/test_exactly_once.py and test_kafka_transactions.py.
PROGRAMS_WITH_EXACTLY_ONCE = [
    ["Kafka Streams 4.3", "Kafka's own smoke test with `exactly_once_v2`, while a client and a node are killed"],
    ["Kafka Streams 4.3", "a word count with `group.protocol=streams`, while one of its instances is killed"],
    ["Kafka Connect 4.3", "a source connector with `exactly.once.support=required`, while its worker is killed"],
    ["Flink 2.2", "KafkaSource and KafkaSink with `EXACTLY_ONCE`, after a restart from a checkpoint"],
    ["quixstreams 3.28", "an application with state and `exactly-once`, while it is killed"],
    ["franz-go 1.22", "its own test of chained transactions in consumer groups"],
    ["TransactionalMessageCopier 4.3", "Kafka's own test program, while all nodes are killed in turn"],
]


def page() -> str:
    """The text of docs/reference/compatibility.md."""
    rows, gaps, differences = [], [], []
    for key, (oldest, newest) in sorted(VERSIONS.items()):
        name = _api_name(key)
        rows.append([str(key.value), name, str(newest) if oldest == newest else f"{oldest}–{newest}"])
        docstring = docstring_of(key)
        for heading, lists in (("Not implemented:", gaps), ("Unlike Kafka:", differences)):
            items = items_of(docstring, heading)
            if items:
                lists.append(f"**{name}**\n\n" + "\n".join(f"- {item}" for item in items) + "\n")
    telemetry = (ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY)
    of_nodes = [key for key in ApiKey if key in CONTROLLER_VERSIONS and key not in VERSIONS]
    between_nodes = ", ".join(f"{_api_name(key)} ({key.value})" for key in of_nodes)
    absent = [f"{_api_name(key)} ({key.value})" for key in ApiKey if key not in (*VERSIONS, *telemetry, *of_nodes)]
    at_controllers = ", ".join(_api_name(key) for key in sorted(VERSIONS) if key in CONTROLLER_APIS)
    none = "Nothing is missing in these versions.\n"
    registry = "".join(f"- {item}\n" for item in items_of(routes.__doc__ or "", "Unlike Confluent's registry:"))
    return f"""{GENERATED}
# API compatibility

This page has the details for each API. [Differences from Kafka](differences.md) is the overview.

These APIs and versions are advertised to clients. A request for another API closes the connection. Another version
gets UNSUPPORTED_VERSION if its response has a field for that error, and closes the connection otherwise.

## APIs

{table(["Key", "API", "Versions"], rows)}
If `telemetry.otlp.endpoint` is set, there are also GetTelemetrySubscriptions (71) and PushTelemetry (72), version 0.
Keys from 10000 on are for Millstream's own commands and nodes.

A controller's listener serves these to admin clients with `--bootstrap-controller` (KIP-919): {at_controllers}.

It serves these to Millstream's own nodes: {between_nodes}.

## Missing parts of these APIs

{chr(10).join(gaps) or none}
## Responses that differ from Kafka's

Errors have Kafka's codes, but their own texts, which say what to do. A request of an older version only gets codes that
this version has. Some defaults differ, too: [Configuration](configuration.md) has the reasons. There is no
JVM, so there is no JMX: [metrics](metrics.md) are read over HTTP.

{chr(10).join(differences)}
## Limits of requests

They protect the memory of a node and its other clients. Kafka allows more:

| limit | of |
|---|---|
| 100,000 elements | all arrays of a request together |
| 10,000 tagged fields | each struct |
| 10,000 new partitions, or changes of ACLs | a request |
| 1,000 protocols, with 2 MiB of metadata | a member of a classic group |
| 200,000 groups (`max.groups`) | a broker |
| 500,000 transactional ids (`max.transactional.ids`) | a broker |
| 1,000,000 partitions in open transactions (`max.open.transaction.partitions`) | a broker |
| 64 KB | a token of OAUTHBEARER |

## APIs that are not served

{", ".join(absent)}.

Nearly all of them are for Kafka's own nodes. Millstream's nodes have APIs of their own
for these tasks.

## Schema registry

These are the differences from Confluent's registry:

{registry}
## Programs with exactly-once delivery

The tests run these programs and check that every record arrives once:

{table(["Program", "Test"], PROGRAMS_WITH_EXACTLY_ONCE)}"""


def items_of(docstring: str, heading: str) -> list[str]:
    """The items of the list below `heading` in a docstring, each on one line."""
    _, found, rest = docstring.partition(f"{heading}\n")
    if not found:
        return []
    items: list[str] = []
    for line in rest.splitlines():
        if line.startswith("- "):
            items.append(line[2:].strip())
        elif line.startswith("  ") and items:
            items[-1] += f" {line.strip()}"
        elif line.strip():
            break
    return items


def _api_name(key: int) -> str:
    """The name of an API in Kafka's spelling, for example Fetch."""
    request = REQUESTS.get(ApiKey(key))
    return request.__name__.removesuffix("Request") if request else ApiKey(key).name.title().replace("_", "")
