"""Who gets which task of a streams group. The assignor is `sticky`, because moving a task means copying its state.

Active tasks are divided evenly between the members. A task goes to the member that has it, or else to one with a
standby of it, or else to the process with the fewest tasks for each of its members.

Standbys are for tasks with state. A process never has two copies of a task. With
`streams.rack.aware.assignment.tags`, a standby goes to a process that differs from those with other copies in as many
of these tags as possible. This counts more than the load.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from heapq import heappop, heappush, heapreplace

from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.assignment import TargetAssignment, new_assignment
from millstream.broker.groups.streams.group import Place, StreamsGroup
from millstream.broker.groups.streams.member import ACTIVE, ROLES, STANDBY, WARMUP, AssignedTask, Task

logger = logging.getLogger(__name__)


def compute_assignment(group: StreamsGroup) -> Steps[TargetAssignment]:
    """Compute the target assignment of the newest group epoch. `group` must not change while this generator runs."""
    layout = group.layout()
    targets = yield from assign_tasks(
        {
            member_id: (member.process_id, member.assigned.keys() | member.revoking.keys())
            for member_id, member in group.members.items()
        },
        layout.task_counts,
        stateful={each.subtopology_id for each in group.topology.subtopologies if each.state_changelog_topics},
        standby_replicas=group.standby_replicas,
        places={member.process_id: group.place_of(member) for member in group.members.values()},
    )
    logger.info(
        "group %s: %d tasks are divided between %d members (epoch %d)",
        group.group_id,
        sum(layout.task_counts.values()),
        len(targets),
        group.epoch,
    )
    return (yield from new_assignment(group, targets))


@dataclass(slots=True)
class _Worker:
    """A member during the assignment: `former` are its tasks until now, and `tasks` those that it gets."""

    member_id: str
    former: Set[AssignedTask]
    tasks: list[AssignedTask] = field(default_factory=list)
    active_count: int = 0


@dataclass(slots=True)
class _Process:
    """One instance of the Kafka Streams application, with its members (`workers`) and all their `tasks`.

    The members of a process share a disk, and so the stored state of their tasks."""

    place: Place
    workers: list[_Worker] = field(default_factory=list)
    tasks: set[Task] = field(default_factory=set)

    @property
    def load(self) -> float:
        return len(self.tasks) / len(self.workers)

    @property
    def least_busy(self) -> _Worker:
        return min(self.workers, key=lambda worker: len(worker.tasks))


def assign_tasks(
    members: Mapping[str, tuple[str, Set[AssignedTask]]],
    task_counts: Mapping[str, int],
    *,
    stateful: Set[str],
    standby_replicas: int,
    places: Mapping[str, Place] | None = None,
) -> Steps[dict[str, frozenset[AssignedTask]]]:
    """Assign active and standby tasks. Returns the tasks of each member.

    `members` has the process id and the present tasks of each member, `task_counts` the number of tasks of each
    subtopology. The subtopologies `stateful` get `standby_replicas` standbys of each task, if there are enough
    processes. `places` has the values of each process's rack-aware client tags, by process id."""
    balance = _Balance(members, places or {})
    if members:
        tasks = [(subtopology_id, index) for subtopology_id, count in task_counts.items() for index in range(count)]
        yield from balance.assign_active(tasks)
        yield from balance.assign_standbys(sorted(task for task in tasks if task[0] in stateful), standby_replicas)
    return {worker.member_id: frozenset(worker.tasks) for worker in balance.workers}


class _Balance:
    def __init__(self, members: Mapping[str, tuple[str, Set[AssignedTask]]], places: Mapping[str, Place]) -> None:
        self.workers: list[_Worker] = []
        self._process_of: dict[str, _Process] = {}
        # The members that have each task now.
        self._holders: dict[AssignedTask, list[_Worker]] = {}
        processes: dict[str, _Process] = {}
        for member_id, (process_id, former) in sorted(members.items()):
            worker = _Worker(member_id, former)
            process = self._process_of[member_id] = processes.setdefault(
                process_id, _Process(places.get(process_id, ()))
            )
            process.workers.append(worker)
            self.workers.append(worker)
            for each in former:
                self._holders.setdefault(each, []).append(worker)
        self._processes = list(processes.values())
        # A heap of (load, index in `_processes`). Loads only grow, so an outdated entry is corrected when it reaches
        # the top.
        self._by_load = [(0.0, position) for position in range(len(self._processes))]
        # Like `_by_load`, with one heap for each place (the values of a process's client tags).
        self._by_place: dict[Place, list[tuple[float, int]]] = {}
        for position, process in enumerate(self._processes):
            self._by_place.setdefault(process.place, []).append((0.0, position))
        # For each task: the place (client tag values) of each process that has it, as an active task or a standby.
        self._places_of: dict[Task, list[Place]] = {}

    def _give(self, worker: _Worker, role: str, task: Task) -> None:
        worker.tasks.append((role, task))
        worker.active_count += role == ACTIVE
        process = self._process_of[worker.member_id]
        process.tasks.add(task)
        self._places_of.setdefault(task, []).append(process.place)

    # --- active tasks ------------------------------------------------------------------------------------------------

    def assign_active(self, tasks: Sequence[Task]) -> Steps[None]:
        quota = _Quota(len(tasks), len(self.workers))
        # The next two passes give each task to the member that runs it now, or else to a member with a copy of its
        # state. They go through the tasks by partition number first, so that the subtopologies take turns.
        left = sorted(tasks, key=lambda task: (task[1], task[0]))
        for roles in ((ACTIVE,), (STANDBY, WARMUP)):
            still_left = []
            for task in left:
                holders = [worker for role in roles for worker in self._holders.get((role, task), ())]
                candidates = [worker for worker in holders if quota.allows(worker)]
                if candidates:
                    worker = min(candidates, key=lambda worker: len(worker.tasks))
                    self._give(worker, ACTIVE, task)
                    quota.count(worker)
                else:
                    still_left.append(task)
                yield
            left = still_left
        for task in sorted(left):
            process = self._least_loaded(self._by_load, task)
            assert process is not None, "no process has the task yet"
            self._give(process.least_busy, ACTIVE, task)
            yield

    def _least_loaded(self, heap: list[tuple[float, int]], task: Task) -> _Process | None:
        """The process with the lowest load that does not have the task, if any."""
        found = None
        skipped = []
        while heap and found is None:
            load, position = heap[0]
            process = self._processes[position]
            if load != process.load:
                heapreplace(heap, (process.load, position))
            elif task in process.tasks:
                skipped.append(heappop(heap))
            else:
                found = process
        for entry in skipped:
            heappush(heap, entry)
        return found

    # --- standbys ----------------------------------------------------------------------------------------------------

    def assign_standbys(self, tasks: Sequence[Task], replicas: int) -> Steps[None]:
        for task in reversed(tasks):
            for _ in range(replicas):
                self._add_standby(task)
            yield

    def _add_standby(self, task: Task) -> None:
        """Give a standby of the task to the process with the lowest `_cost`.

        Does nothing if every process already has the task, as active task or as standby."""
        found = [self._least_loaded(heap, task) for heap in self._by_place.values()]
        best = min(filter(None, found), key=lambda process: self._cost(process, task), default=None)
        if best is not None:
            holder = next((worker for worker in self._holders_of(task) if self._may_keep(worker, task, best)), None)
            self._give(holder or best.least_busy, STANDBY, task)

    def _cost(self, process: _Process, task: Task) -> tuple[int, float]:
        """The cost of putting a standby of the task on this process. Lower is better.

        The first value is the number of rack-aware tags in which this process adds no diversity: it has no value for
        the tag, or the same as a process that already has the task. The second value, the load, breaks ties."""
        others = self._places_of[task]
        same = [
            value is None or any(place[index] == value for place in others) for index, value in enumerate(process.place)
        ]
        return sum(same), process.load

    def _holders_of(self, task: Task) -> Iterator[_Worker]:
        for role in ROLES:
            yield from self._holders.get((role, task), ())

    def _may_keep(self, worker: _Worker, task: Task, best: _Process) -> bool:
        process = self._process_of[worker.member_id]
        return task not in process.tasks and self._cost(process, task) <= self._cost(best, task)


class _Quota:
    """Limits the active tasks of a member: every member may keep the same number, or one more."""

    def __init__(self, task_count: int, member_count: int) -> None:
        self._share, self._one_more = divmod(task_count, member_count)

    def allows(self, worker: _Worker) -> bool:
        return worker.active_count < self._share + (self._one_more > 0)

    def count(self, worker: _Worker) -> None:
        self._one_more -= worker.active_count == self._share + 1
