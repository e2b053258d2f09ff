"""Runs a plan from the start of the nodes to the verdict."""

from __future__ import annotations

import asyncio
import dataclasses
import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

from histories import ending
from histories.actors import together
from histories.checks import check
from histories.clients import ClientProgram
from histories.cluster import Broker, Cluster
from histories.history import Anomaly, Event, History, Outcome, Poll, Send
from histories.log_model import LogModel
from histories.plan import Feature, Plan, all_features
from histories.run import POLL_S, SETTLE_TIMEOUT_S, Run, Stuck

# With fewer acknowledged and read records of each client, a run proves nothing.
RECORDS_MIN = 30
EXAMPLES_MAX = 3
DETAIL_CHARACTERS_MAX = 600


@dataclass(frozen=True)
class Options:
    broker: Broker = dataclasses.field(default_factory=Broker)
    # How long the clients work while faults happen.
    seconds: float = 40.0
    # The mean time between two operations of a client.
    pause_s: float = 0.3


@dataclass(frozen=True)
class Verdict:
    history: History
    anomalies: list[Anomaly]

    def outcomes(self) -> Counter[Outcome]:
        return Counter(each.outcome for each in self.history.operations if not isinstance(each, Event))

    def kinds(self) -> Counter[str]:
        return Counter(anomaly.kind for anomaly in self.anomalies)

    def explanation(self) -> str:
        lines = []
        for kind, count in self.kinds().items():
            examples = [each.detail for each in self.anomalies if each.kind == kind][:EXAMPLES_MAX]
            lines += [f"{kind} ({count}):", *(f"    {detail[:DETAIL_CHARACTERS_MAX]}" for detail in examples)]
        return "\n".join(lines)


async def run_plan(plan: Plan, clients: Sequence[ClientProgram], directory: Path, options: Options) -> Verdict:
    """Leaves the history, and the logs and data of the nodes, in `directory`."""
    kinds = {name: all_features()[name] for name in plan.features}
    settings = {name: value for kind in kinds.values() for name, value in kind.settings.items()}
    run = Run(directory, Cluster(directory, options.broker, plan.shape, settings), clients, options.pause_s)
    features = [kind(run, Random(f"{plan.seed} {name}")) for name, kind in kinds.items()]
    is_complete = False
    try:
        await together(client.start() for client in clients)
        run.cluster.begin()
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(_watch_nodes(run))
            await _exercise(run, features, Random(plan.seed), options.seconds)
            watching.cancel()
        is_complete = True
    except* Stuck as stuck:
        run.anomalies += [each.anomaly for each in _leaves(stuck)]
    finally:
        run.cluster.close()
        await together(feature.close() for feature in features)
        _save(run.history, directory / "history.jsonl")
        if not is_complete:  # sessions are still open
            await together(client.stop() for client in clients)
    return Verdict(run.history, [*check(run.history), *run.anomalies, *ending.tracebacks(run)])


async def _exercise(run: Run, features: list[Feature], random: Random, seconds: float) -> None:
    await ending.wait_until_in_sync(run)
    for feature in features:
        await feature.prepare()
    await _limited("client hangs", seconds + 3 * SETTLE_TIMEOUT_S, [_end(run, seconds), *(f.work() for f in features)])
    await ending.wait_until_in_sync(run)
    await _limited("client hangs", 2 * SETTLE_TIMEOUT_S, [feature.finish() for feature in features])
    await _limited("client hangs", 4 * SETTLE_TIMEOUT_S, [ending.settle_and_read(run, random)])
    model = LogModel(run.history)
    for feature in features:
        run.anomalies += feature.check(model)
        await _limited("client hangs", 4 * SETTLE_TIMEOUT_S, [feature.follow_up()])


async def _limited(kind: str, seconds: float, coroutines: list) -> None:
    try:
        await asyncio.wait_for(together(coroutines), seconds)
    except TimeoutError:
        raise Stuck(kind, f"an operation has not ended after {seconds:.0f} s") from None


async def _end(run: Run, seconds: float) -> None:
    """On a busy computer, the run takes longer, as long as it gets nearer to enough operations."""
    await asyncio.sleep(seconds)
    names = [client.name for client in run.producers]

    async def unchanged() -> object:
        return lacking if too_few_operations(run.history, names) == lacking else None

    while lacking := too_few_operations(run.history, names):
        await run.until_none("too few operations", unchanged)
    run.ending.set()


def too_few_operations(history: History, clients: Sequence[str]) -> list[str]:
    """Every client must have written records, and have had them read."""
    read = {record.id for poll in history.of(Poll) for record in poll.records}
    sends = [send for send in history.of(Send) if send.outcome is Outcome.OK and send.id in read]
    counts = Counter(send.process.rpartition("-")[0] for send in sends)
    return [f"{counts[name]} records of {name} were written and read" for name in clients if counts[name] < RECORDS_MIN]


async def _watch_nodes(run: Run) -> None:
    while True:
        await asyncio.sleep(POLL_S)
        for node in run.cluster.members:
            if node.exit_status is not None:
                raise Stuck("node ended", f"node {node.node_id} with status {node.exit_status}; see {node.log_path}")


def _leaves(group: BaseException) -> list[BaseException]:
    if not isinstance(group, BaseExceptionGroup):
        return [group]
    return [leaf for each in group.exceptions for leaf in _leaves(each)]


def _save(history: History, path: Path) -> None:
    with path.open("w") as file:
        for operation in history.operations:
            fields = {"operation": type(operation).__name__, **dataclasses.asdict(operation)}
            print(json.dumps(fields), file=file)
