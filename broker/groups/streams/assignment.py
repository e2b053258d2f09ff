"""Who gets which task of a streams group. The assignor is `sticky`, because moving a task means copying its state.

Active tasks are divided evenly between the members and their processes. Stateful tasks usually do most of the work, so
they are divided first, and stateless tasks even out the totals. A task goes to the first of these that has not got its
share:

1. the member that has it, or else one with a standby of it;
2. a process that reports state of it on its disk, the newest state first (KAFKA-20719). Other tasks make room for it
   if they can move to a process with their state. So an instance gets its own tasks back after a restart;
3. the process with the fewest tasks for each of its members.

Standbys are for tasks with state. A process never has two copies of a task. With
`streams.rack.aware.assignment.tags`, a standby goes to a process that differs from those with other copies in as many
of these tags as possible. This counts more than the load.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush, heapreplace, nlargest
from typing import TypeAlias

from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.assignment import TargetAssignment, new_assignment
from millstream.broker.groups.streams.group import Place, StreamsGroup
from millstream.broker.groups.streams.member import ACTIVE, ROLES, STANDBY, WARMUP, AssignedTask, Task, TaskOffsets

logger = logging.getLogger(__name__)

# Of the processes that report state of a task, only this many with the newest state count.
STORED_COPIES_MAX = 8


def compute_assignment(group: StreamsGroup, task_offsets: Mapping[str, TaskOffsets]) -> Steps[TargetAssignment]:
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
        task_offsets=task_offsets,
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


@dataclass(slots=True, eq=False)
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


_ProcessesFor: TypeAlias = Callable[[Task], list[_Process]]


def assign_tasks(
    members: Mapping[str, tuple[str, Set[AssignedTask]]],
    task_counts: Mapping[str, int],
    *,
    stateful: Set[str],
    standby_replicas: int,
    places: Mapping[str, Place] | None = None,
    task_offsets: Mapping[str, TaskOffsets] | None = None,
) -> Steps[dict[str, frozenset[AssignedTask]]]:
    """Assign active and standby tasks. Returns the tasks of each member.

    `members` has the process id and the present tasks of each member, `task_counts` the number of tasks of each
    subtopology. The subtopologies `stateful` get `standby_replicas` standbys of each task, if there are enough
    processes. `places` has the values of each process's rack-aware client tags, by process id. `task_offsets` has
    the state that members have reported, by member id."""
    balance = _Balance(members, places or {})
    if members:
        tasks = [(subtopology_id, index) for subtopology_id, count in task_counts.items() for index in range(count)]
        yield from balance.find_stored(task_offsets or {})
        yield from balance.assign_active([task for task in tasks if task[0] in stateful])
        yield from balance.assign_active([task for task in tasks if task[0] not in stateful])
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
        # For each place (the values of a process's client tags): a heap of (load, index in `_processes`). Loads only
        # grow, so an outdated entry is corrected when it reaches the top.
        self._by_place: dict[Place, list[tuple[float, int]]] = {}
        for position, process in enumerate(self._processes):
            self._by_place.setdefault(process.place, []).append((0.0, position))
        # For each task: the place (client tag values) of each process that has it, as an active task or a standby.
        self._places_of: dict[Task, list[Place]] = {}
        # For each task: the processes with state of it on their disks, and its offset. The newest is first.
        self._stored: dict[Task, dict[_Process, int]] = {}
        # The tasks of earlier calls of `assign_active`. They do not move again.
        self._settled: set[Task] = set()

    def find_stored(self, task_offsets: Mapping[str, TaskOffsets]) -> Steps[None]:
        for member_id, process in self._process_of.items():
            for task, offset in task_offsets.get(member_id, {}).items():
                copies = self._stored.setdefault(task, {})
                copies[process] = max(offset, copies.get(process, offset))
                yield
        for task, copies in self._stored.items():
            self._stored[task] = dict(nlargest(STORED_COPIES_MAX, copies.items(), key=lambda copy: copy[1]))
            yield

    def _give(self, worker: _Worker, role: str, task: Task) -> None:
        worker.tasks.append((role, task))
        worker.active_count += role == ACTIVE
        process = self._process_of[worker.member_id]
        process.tasks.add(task)
        self._places_of.setdefault(task, []).append(process.place)

    def _take_back(self, process: _Process, task: Task) -> _Worker:
        """Undo `_give` for an active task. Returns the member that had got it."""
        worker = next(worker for worker in process.workers if (ACTIVE, task) in worker.tasks)
        worker.tasks.remove((ACTIVE, task))
        worker.active_count -= 1
        process.tasks.remove(task)
        del self._places_of[task]
        return worker

    # --- active tasks ------------------------------------------------------------------------------------------------

    def assign_active(self, tasks: Sequence[Task]) -> Steps[None]:
        """Add these tasks, so that the members have equal numbers of active tasks."""
        quota = _Quota(len(self._settled) + len(tasks), self.workers, self._process_of)
        # The next two passes give each task to the member that runs it now, or else to a member with a copy of its
        # state. Among equal tasks they go by partition number first, so that the subtopologies take turns.
        left = sorted(tasks, key=lambda task: (self._ease_of_moving(task), task[1], task[0]))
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
        for processes_for in (self._with_newest_state, self._with_state) if self._stored else ():
            left = yield from self._assign_by_state(left, processes_for, quota)
        yield from self._assign_by_load(sorted(left), quota)
        self._settled.update(tasks)

    def _assign_by_load(self, tasks: list[Task], quota: _Quota) -> Steps[None]:
        by_load = [(process.load, position, process) for position, process in enumerate(self._processes)]
        heapify(by_load)
        for task in tasks:
            _, position, process = heappop(by_load)
            while not quota.allows(worker := process.least_busy):
                _, position, process = heappop(by_load)
            self._give(worker, ACTIVE, task)
            quota.count(worker)
            heappush(by_load, (process.load, position, process))
            yield

    def _ease_of_moving(self, task: Task) -> int:
        """Reported state elsewhere counts for moving the task, and that of the process which runs it against."""
        copies = self._stored.get(task)
        return len(copies) - 2 * any(process in copies for process in self._running(task)) if copies else 0

    def _running(self, task: Task) -> list[_Process]:
        return [self._process_of[worker.member_id] for worker in self._holders.get((ACTIVE, task), ())]

    def _with_state(self, task: Task) -> list[_Process]:
        return [*self._running(task), *self._stored.get(task, ())]

    def _with_newest_state(self, task: Task) -> list[_Process]:
        copies = self._stored.get(task, {})
        newest = max(copies.values(), default=0)
        return [process for process in self._with_state(task) if copies.get(process, newest) == newest]

    def _assign_by_state(self, tasks: list[Task], processes_for: _ProcessesFor, quota: _Quota) -> Steps[list[Task]]:
        """Give as many tasks as possible to one of their `processes_for`. Returns the others."""
        left = []
        full: set[_Process] = set()
        for task in tasks:
            if not (yield from self._make_room(task, processes_for, quota, full)):
                left.append(task)
        return left

    def _make_room(self, task: Task, processes_for: _ProcessesFor, quota: _Quota, full: set[_Process]) -> Steps[bool]:
        """Assign a task with as few moves of other tasks as possible: an augmenting path in a bipartite matching.

        Returns whether there is one. If not, no later search can pass the processes that were reached: they are added
        to `full`."""
        # For each process that was reached: the task that would go there, and the process that has it now.
        arriving: dict[_Process, tuple[Task, _Process | None]] = {}
        movable: deque[tuple[Task, _Process | None]] = deque([(task, None)])
        while movable:
            move = movable.popleft()
            for process in processes_for(move[0]):
                if process in arriving or process in full:
                    continue
                arriving[process] = move
                if quota.allows(worker := process.least_busy):
                    self._move_along(arriving, process, worker)
                    quota.count(worker)
                    return True
                others = (other for each in process.workers for _, other in each.tasks)
                movable.extend((other, process) for other in others if other not in self._settled)
            yield
        full.update(arriving)
        return False

    def _move_along(
        self, arriving: Mapping[_Process, tuple[Task, _Process | None]], end: _Process, worker: _Worker
    ) -> None:
        task, source = arriving[end]
        while source is not None:
            relieved = self._take_back(source, task)
            self._give(worker, ACTIVE, task)
            worker, (task, source) = relieved, arriving[source]
        self._give(worker, ACTIVE, task)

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
        copies = min(replicas, len(self._processes) - 1)
        share = (len(self._places_of) + copies * len(tasks)) // len(self.workers)
        for task in reversed(tasks):
            for _ in range(copies):
                self._add_standby(task, share)
            yield

    def _add_standby(self, task: Task, share: int) -> None:
        """Give a standby of the task to the process with the lowest `_cost`.

        A process with state of the task may have a higher load, while its members have less than their `share` of all
        tasks. Does nothing if every process already has the task, as active task or as standby."""
        found = [self._least_loaded(heap, task) for heap in self._by_place.values()]
        best = min(filter(None, found), key=lambda process: self._cost(process, task), default=None)
        if best is not None:
            keepers = (worker for worker in self._holders_of(task) if self._may_keep(worker, task, best, share))
            self._give(next(keepers, best.least_busy), STANDBY, task)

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
        for process in self._stored.get(task, ()):
            yield process.least_busy

    def _may_keep(self, worker: _Worker, task: Task, best: _Process, share: int) -> bool:
        process = self._process_of[worker.member_id]
        if task in process.tasks:
            return False
        (same_tags, load), best_cost = self._cost(process, task), self._cost(best, task)
        is_load_ignored = process in self._stored.get(task, ()) and load < share
        return (same_tags, 0 if is_load_ignored else load) <= best_cost


class _Quota:
    """Limits the active tasks of a member: every member gets the same number, or one extra task.

    The extra tasks are divided between the processes in proportion to their members. Otherwise a process with many
    threads could keep all of them."""

    def __init__(self, task_count: int, workers: Sequence[_Worker], process_of: Mapping[str, _Process]) -> None:
        self._process_of = process_of
        self._share, extra_count = divmod(task_count, len(workers))
        # The extra tasks that each process can still get. It may round a fraction up while `_roundings` are left.
        self._extras = {each: extra_count * len(each.workers) / len(workers) for each in process_of.values()}
        self._roundings = extra_count - sum(map(int, self._extras.values()))
        for worker in workers:
            self.count(worker)

    def allows(self, worker: _Worker) -> bool:
        if worker.active_count != self._share:
            return worker.active_count < self._share
        extras = self._extras[self._process_of[worker.member_id]]
        return extras >= 1 or (extras > 0 and self._roundings > 0)

    def count(self, worker: _Worker) -> None:
        """Call this after the member has got a task."""
        if worker.active_count > self._share:
            process = self._process_of[worker.member_id]
            self._roundings -= self._extras[process] < 1
            self._extras[process] -= 1
