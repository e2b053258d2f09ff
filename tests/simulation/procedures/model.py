"""The procedures of the manual, and the history that a cluster must have after each.

**The invariant `one history`:** each offset has the record of the current history, or the command or health has named
the loss. It holds for consumers, for every in-sync replica, and for the jobs that a queue has not finished.

| procedure | the history afterwards |
|---|---|
| `restore`, `restore_as_new_cluster` | that of the backup |
| `recover` | that of the chosen node, up to the end of its log, which the command prints, or of the uploads |
| all others | is unchanged |
"""

from __future__ import annotations

from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from itertools import count
from random import Random

from millstream.broker.health.findings import Kind
from millstream.broker.metadata import EMPTY_REMOTE_LOG
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest
from simulation.clients import ClientContext, ShareMember, admin_move_replicas
from simulation.clients.share_member import ACCEPT
from simulation.invariants.history import History
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.broker import DATA_DIRECTORY, stored_records
from simulation.machines.world import SimulationStuck
from simulation.procedures.site import IDENTITY, METADATA, SIZES, TIERED
from simulation.replication.test_transaction_scenarios import run

JOBS = ("jobs", 0)
# Node 1 lacks some partitions, so its recovery begins them empty, or with their uploads.
REPLICAS = {("orders", 0): "2:3", ("orders", 1): "1:2:3", ("archive", 0): "3:2", ("archive", 1): "2:1:3", JOBS: "1:3:2"}
CONFIGS = {"orders": {}, "archive": TIERED, "jobs": TIERED}
# The least time that an operator needs for a procedure.
PROCEDURE_S = 300
# How long the operator waits for uploaded records after `recover`. The store loses every tenth request.
SEARCH_S = 60
# The further wait for a partition that is known to have uploads. Its search needs about 2 s for each segment, and
# starts again after the node has moved the end of a missing or short log.
LONG_SEARCH_S = 300


@dataclass
class Records:
    """One history. `uploaded` has the end of each partition's uploads, and `on_disk` that of each node's log."""

    keys: dict = field(default_factory=lambda: {each: [] for each in REPLICAS})
    uploaded: dict = field(default_factory=dict)
    on_disk: dict = field(default_factory=dict)
    finished_jobs: int = 0


@dataclass
class Backup:
    paths: dict
    configs: dict
    records: Records
    # Its metadata fits only the cluster with these nodes and replicas.
    layout: int


class Model:
    def __init__(self, site, nodes):
        self.site, self.rng, self._numbers = site, Random(site.world.seed), count()
        self._machines = site.begin(nodes=nodes)
        self._records, self._backup, self._layout = Records(), None, next(self._numbers)
        # The nodes that a recovery has left out, each with the history on its disk.
        self._left_out = {}
        for topic, configs in CONFIGS.items():
            replicas = [text if nodes > 1 else "1" for (name, _), text in REPLICAS.items() if name == topic]
            site.create(topic, ",".join(each[:3] for each in replicas), configs)
        if nodes > 1:
            self._assign_replicas()
        self.perform("work")

    def perform(self, *steps):
        for step in steps:
            print(f"{self.site.world.now_s:9.4f} --- {step}")
            getattr(self, step)()
            self._check()

    def perform_at_random(self, procedures):
        for _ in range(procedures):
            self.perform(*(step for step in ("write", "work", "write", "upload") if self.rng.random() < 0.6))
            if self.rng.random() < (0.2 if self._backup else 0.7):
                self.perform("back_up", "write", *self.rng.choice(((), ("upload",))))
            if len(self.site.nodes) > 1 and self.rng.random() < 0.4:
                self.perform("lose_a_node", "write", *self.rng.choice(((), ("write", "upload"))))
            self.perform(self.rng.choice(self._possible()))
        self.perform("write", "upload", "work")

    def _possible(self):
        steps = ["recover", "restart"]
        if self._backup:
            steps += ["restore", "restore_as_new_cluster", "drill"]
            steps += ["take_metadata_from_backup"] * 2 * (self._backup.layout == self._layout)
        if len(self.site.nodes) > 1:
            steps += ["fetch_metadata", "copy_metadata"]
        return steps + ["rejoin"] * 4 * bool(self._left_out)

    # --- what happens between procedures ---

    def write(self):
        for partition, keys in self._records.keys.items():
            new = [f"record-{next(self._numbers)}" for _ in range(self.rng.randrange(1, 6))]
            offset = self.site.write(partition, new)[0]
            _require(offset == len(keys), f"{partition} continues at offset {offset}, not at {len(keys)}")
            keys += new

    def upload(self):
        def is_uploaded(partition):
            return len(self.site.leader(partition).table.find(*partition).log.segments) <= 3

        self.site.until("old segments are only in the store", lambda: all(map(is_uploaded, REPLICAS)))

    def work(self):
        site, jobs = self.site, self._records.keys[JOBS]
        history, waiting = History(lambda: site.world.now_s), set(jobs[self._records.finished_jobs :])
        worker = _Worker(f"worker-{next(self._numbers)}", ClientContext(site.cluster.bootstrap, history, self.rng))

        def done():
            return {each.value.decode().rstrip() for each in history.shared_records if each.ended}

        try:
            run(site.cluster, worker.work_until(lambda: waiting <= done()), 90)
        except SimulationStuck:
            _require(False, f"the jobs {sorted(waiting - done())} do not run")
        _require(done() <= set(jobs), f"the discarded jobs {sorted(done() - set(jobs))} run")
        self._records.finished_jobs = len(jobs)

    def lose_a_node(self):
        """It stays down until the next procedure."""
        self._start()
        lost = self.rng.choice(self.site.nodes)
        self.site.kill(lost)
        others = self.site.cluster.running
        self.site.until("it is fenced", lambda: all(each.image.brokers[lost.node_id].fenced for each in others))

    # --- procedures ---

    def restart(self):
        self._stop()
        self._start()

    def back_up(self):
        self._start()
        paths = {node: self.site.directory / f"backup-{next(self._numbers)}" for node in self.site.nodes}
        for node, path in paths.items():
            self.site.run_on_files(node, f"backup {path}")
        self._backup = Backup(paths, {node: node.config for node in paths}, deepcopy(self._records), self._layout)

    def restore(self):
        self._stop()
        for node, path in self._backup.paths.items():
            self.site.remove(node, DATA_DIRECTORY)
            self.site.run_on_files(node, f"restore {path}")
            node.config = self._backup.configs[node]
        self._continue_with(self._backup.paths, self._backup.records)
        self._layout = self._backup.layout
        self._correct_groups()

    def restore_as_new_cluster(self):
        self._stop()
        first = next(iter(self._backup.paths))
        self._restore_alone(first)
        self._continue_with([first], self._backup.records)
        self._correct_groups()

    def drill(self):
        """A copy runs beside the cluster, and uploads its own records to the same store."""
        self._start()
        nodes, records = self.site.nodes, self._records
        copy = self.site.twin_of(next(iter(self._backup.paths)), "drill")
        self._restore_alone(copy)
        self.site.use(copy)
        self._records = deepcopy(self._backup.records)
        self._start()
        self.perform("write", "write", "upload")
        copy.kill()
        self.site.use(*nodes)
        self._records = records

    def take_metadata_from_backup(self):
        self._stop()
        for node, path in self._backup.paths.items():
            self.site.replace(node, METADATA, self.site.read_tree(path / "metadata"))
            self.site.replace(node, IDENTITY, self.site.read_tree(path / "meta.properties"))
        before = list(map(self.site.set_aside, self.site.nodes))
        self._start()
        _require(list(map(self.site.set_aside, self.site.nodes)) == before, "its own records were set aside")

    def copy_metadata(self):
        """Only one node still has the metadata."""
        source = max(self.site.cluster.running, key=lambda node: node.image.metadata_offset)
        self._stop()
        for node in self.site.nodes:
            if node is not source:
                self.site.replace(node, METADATA, self.site.copy(source, METADATA))
        self._start()

    def fetch_metadata(self):
        self._start()
        node, other = self.rng.sample(self.site.nodes, 2)
        node.kill()
        self.site.remove(node, METADATA, IDENTITY)
        self.site.configure(node, first=other)
        self._start()
        self._add_voters(node)

    def recover(self, node_id=None):
        """The node may be one that was down, or that an earlier recovery has left out."""
        site = self.site
        self._stop()
        node = self._machines[node_id - 1] if node_id else self.rng.choice(self._machines)
        site.remove(node, METADATA)
        print(site.run_on_files(node, "recover"))
        site.configure(node, first=node)
        self._continue_with([node], self._left_out.get(node, self._records))
        records = self._records
        for topic in filter(CONFIGS.get, CONFIGS):
            site.run(f"configs alter topic {topic}" + "".join(f" --set {key}={text}" for key, text in SIZES.items()))
        self._wait_for_search()
        for partition, keys in records.keys.items():
            end_offset = site.leader(partition).table.find(*partition).log.log_end_offset
            _require(end_offset >= records.on_disk[node.node_id, partition], f"{partition} has lost local records")
            has_uploads = end_offset >= records.uploaded[partition]
            _require(has_uploads or self._is_named(partition), f"{partition} lacks its uploads after {end_offset}")
            del keys[end_offset:]
        records.finished_jobs = min(records.finished_jobs, len(records.keys[JOBS]))
        self._correct_groups()

    def recover_first_node(self):
        self.recover(1)

    def rejoin(self):
        """The nodes that were left out join with their old partitions."""
        site, [first], nodes = self.site, self.site.nodes, list(self._left_out)
        for node in nodes:
            site.remove(node, METADATA, IDENTITY)
            site.configure(node, first=first)
        site.use(*self._machines)
        self._left_out, self._layout = {}, next(self._numbers)
        self._start()
        self._add_voters(*nodes)
        self._assign_replicas()

    # --- parts of procedures ---

    def _stop(self):
        self._note_ends()
        self.site.kill(*self.site.nodes)
        self.site.world.run_for(PROCEDURE_S)

    def _start(self):
        self.site.start(*self.site.nodes)
        self.site.settle()

    def _wait_for_search(self):
        """The caller checks the result. A partition may have no uploads to find, so a timeout is no failure."""
        for is_over, within_s in ((self._has_searched, SEARCH_S), (self._has_found_known_uploads, LONG_SEARCH_S)):
            with suppress(SimulationStuck):
                self.site.world.poll_until(is_over, within_s=within_s, what="the search", every_s=1)

    def _has_searched(self):
        [node] = self.site.nodes
        replicas = {each: node.table.find(*each) for each in REPLICAS if CONFIGS[each[0]] and self._records.keys[each]}
        return all(each.whole.remote.segments for each in replicas.values())

    def _has_found_known_uploads(self):
        """A partition that health names counts as found."""
        [node] = self.site.nodes
        uploaded = filter(self._records.uploaded.get, REPLICAS)
        return all(node.table.find(*each).whole.remote.segments or self._is_named(each) for each in uploaded)

    def _restore_alone(self, node):
        self.site.remove(node, DATA_DIRECTORY)
        self.site.run_on_files(node, f"restore {' '.join(map(str, self._backup.paths.values()))} --as-new-cluster")
        self.site.configure(node, first=node)

    def _continue_with(self, nodes, records):
        former = self._left_out | dict.fromkeys(self.site.nodes, self._records)
        self._left_out = {node: each for node, each in former.items() if node not in nodes}
        self._records, self._layout = deepcopy(records), next(self._numbers)
        self.site.use(*nodes)
        self._start()

    def _add_voters(self, *nodes):
        for node in nodes:
            self.site.world.run_for(2)
            if node.node_id not in node.quorum.configuration.voters:
                self.site.run(f"quorum add {node.node_id}")

    def _assign_replicas(self):
        site = self.site
        for topic in site.cluster.newest_image.topics_by_name.values():
            for index in range(len(topic.partitions)):
                replicas = [int(each) for each in REPLICAS.get((topic.name, index), "1:2:3").split(":")]
                assert not run(
                    site.cluster, admin_move_replicas(site.cluster.bootstrap[0], (topic.name, index), replicas)
                )
        site.settle()

    def _correct_groups(self):
        self.site.run("groups reset-offsets --all-groups --all-topics --beyond-end --execute")

    # --- the invariant ---

    def _check(self):
        for partition, keys in self._records.keys.items():
            expected, found = dict(enumerate(keys)), self.site.read(partition)
            _require(found.items() <= expected.items(), f"{partition} has {found}, not {expected}")
            if lost := sorted(expected.keys() - found.keys()):
                _require(self._is_named(partition), f"{partition} has lost the offsets {lost}")
            for node in self.site.cluster.running:
                if node.node_id in node.image.partition(*partition).isr:
                    own = {each.offset: each.key.decode() for each in stored_records(node.table.find(*partition).log)}
                    _require(own.items() <= expected.items(), f"{node} is in sync with {own}, not {expected}")
        self._note_ends()

    def _is_named(self, partition):
        problems = [each for each in self.site.problems() if each.kind == Kind.REMOTE_RECORDS_UNCLAIMED]
        return any("{}-{}".format(*partition) in each.partitions for each in problems)

    def _note_ends(self):
        image = self.site.cluster.newest_image
        for partition in REPLICAS:
            key = image.topics_by_name[partition[0]].topic_id, partition[1]
            self._records.uploaded[partition] = image.remote_logs.get(key, EMPTY_REMOTE_LOG).end_offset
            for node in self.site.cluster.running:
                replica = node.table.find(*partition)
                self._records.on_disk[node.node_id, partition] = replica.log.log_end_offset if replica else 0


class _Worker(ShareMember):
    def __init__(self, name, context):
        super().__init__(name, context, "workers", JOBS)

    async def work_until(self, is_done):
        await self.retry("to configure the queue", self._configure)
        await self.retry("to join", self._join)
        while not is_done():
            await self.retry("to get jobs", self._read)
        leave = ShareGroupHeartbeatRequest(group_id=self.group, member_id=self.name, member_epoch=-1)
        await (await self.coordinator()).call(leave, version=1, within_s=10)
        self.close()

    def choose(self):
        return ACCEPT


def _require(holds, problem):
    if not holds:
        raise InvariantViolation(f"one history: {problem}")
