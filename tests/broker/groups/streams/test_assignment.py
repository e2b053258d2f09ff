"""The sticky assignor. The cases are Apache Kafka's, with its results except for the order of equal members."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Mapping

import pytest

from millstream.broker.event_loop.slices import finish
from millstream.broker.groups.streams.assignment import assign_tasks
from millstream.broker.groups.streams.member import ACTIVE, STANDBY, AssignedTask

Members = Mapping[str, tuple[str, frozenset[AssignedTask]]]


def tasks(role: str, *partitions: int, of: str = "0") -> frozenset[AssignedTask]:
    return frozenset((role, (of, partition)) for partition in partitions)


def assigned(
    members: Members, task_counts: Mapping[str, int], *, stateful: str = "", standbys: int = 0
) -> dict[str, frozenset[AssignedTask]]:
    return finish(assign_tasks(members, task_counts, stateful=set(stateful), standby_replicas=standbys))


def new(**processes: str) -> Members:
    return {member_id: (process, frozenset()) for member_id, process in processes.items()}


def test_tasks_are_divided_between_processes() -> None:
    assert assigned(new(A="p", B="q"), {"0": 4, "1": 4}, stateful="1") == {
        "A": tasks(ACTIVE, 0, 2) | tasks(ACTIVE, 0, 2, of="1"),
        "B": tasks(ACTIVE, 1, 3) | tasks(ACTIVE, 1, 3, of="1"),
    }


def test_process_with_two_members_gets_two_tasks() -> None:
    assert assigned(new(A="p", B="p", C="q"), {"0": 3}, stateful="0") == {
        "A": tasks(ACTIVE, 0),
        "B": tasks(ACTIVE, 2),
        "C": tasks(ACTIVE, 1),
    }


def test_member_keeps_its_first_tasks_when_another_one_joins() -> None:
    members = {"A": ("p", tasks(ACTIVE, 0, 1, 2, 3)), "B": ("q", frozenset[AssignedTask]())}

    assert assigned(members, {"0": 4}) == {"A": tasks(ACTIVE, 0, 1), "B": tasks(ACTIVE, 2, 3)}


def test_task_of_a_lost_member_goes_to_its_standby() -> None:
    members = {
        "A": ("p", tasks(ACTIVE, 0) | tasks(STANDBY, 1)),
        "B": ("q", tasks(ACTIVE, 2) | tasks(STANDBY, 3)),
    }

    found = assigned(members, {"0": 4}, stateful="0", standbys=1)

    assert {member_id: {task for role, task in each if role == ACTIVE} for member_id, each in found.items()} == {
        "A": {("0", 0), ("0", 1)},
        "B": {("0", 2), ("0", 3)},
    }


def test_standby_is_in_another_process_than_its_task() -> None:
    found = assigned(new(A="p", B="q", C="r"), {"0": 3, "1": 3}, stateful="0", standbys=1)

    assert all(len(each) == 3 for each in found.values())
    assert Counter(task for each in found.values() for role, task in each if role == STANDBY) == {
        ("0", 0): 1,
        ("0", 1): 1,
        ("0", 2): 1,
    }
    assert all(len({task for _, task in each}) == len(each) for each in found.values())


def test_there_are_no_standbys_without_another_process() -> None:
    found = assigned(new(A="p", B="p"), {"0": 4}, stateful="0", standbys=2)

    assert Counter(role for each in found.values() for role, _ in each) == {ACTIVE: 4}


@pytest.mark.parametrize("seed", range(200))
def test_every_process_has_at_most_one_copy_of_a_task(seed: int) -> None:
    rng = random.Random(seed)
    counts = {str(number): rng.randint(1, 6) for number in range(rng.randint(1, 4))}
    standbys = rng.randint(0, 2)
    members: Members = {}
    for _ in range(4):  # members leave and join, with the assignment of the last round
        processes = {f"m{number}": f"p{number % rng.randint(1, 5)}" for number in range(rng.randint(1, 7))}
        members = {name: (each, members.get(name, ("", frozenset()))[1]) for name, each in processes.items()}
        found = assigned(members, counts, stateful="02", standbys=standbys)

        everything = {(name, index) for name, count in counts.items() for index in range(count)}
        active = Counter(task for each in found.values() for role, task in each if role == ACTIVE)
        assert active == dict.fromkeys(everything, 1)
        of_process: dict[str, Counter[object]] = {}
        for name, each in found.items():
            of_process.setdefault(processes[name], Counter()).update(task for _, task in each)
        assert all(count == 1 for copies in of_process.values() for count in copies.values())
        copies = Counter(task for each in found.values() for _, task in each)
        for task in everything:
            assert copies[task] == (1 + min(standbys, len(of_process) - 1) if task[0] in "02" else 1)
        members = {name: (processes[name], each) for name, each in found.items()}


@pytest.mark.parametrize("seed", range(10))
def test_copies_of_a_task_are_in_different_zones_and_stay_there(seed: int) -> None:
    generator = random.Random(seed)
    zones = [*"abc", *generator.choices("abc", k=generator.randrange(8)), None]
    places = {f"p{index}": (zone,) for index, zone in enumerate(zones)}
    members = new(**{process: process for process in places})

    first = finish(assign_tasks(members, {"0": 12}, stateful={"0"}, standby_replicas=2, places=places))
    members = {member_id: (member_id, first[member_id]) for member_id in members}
    second = finish(assign_tasks(members, {"0": 12}, stateful={"0"}, standby_replicas=2, places=places))

    for partition in range(12):
        copies = [places[member_id] for member_id, own in first.items() for _, task in own if task[1] == partition]
        assert len(set(copies)) == len(copies) == 3
    assert second == first


# --- state on the disks of processes -------------------------------------------------------------------------------


def with_state(members: Members, count: int, *, standbys: int = 0, **offsets: Mapping[int, int]):
    """`offsets` are by member and partition."""
    reported = {name: {("0", index): offset for index, offset in each.items()} for name, each in offsets.items()}
    return finish(assign_tasks(members, {"0": count}, stateful={"0"}, standby_replicas=standbys, task_offsets=reported))


def test_restarted_processes_get_their_tasks_and_standbys_by_the_newest_state() -> None:
    found = with_state(
        new(A="p", B="q", C="r"),
        6,
        standbys=1,
        A={4: 9, 5: 9, 0: 8, 1: 8},
        B={0: 9, 1: 9, 2: 8, 3: 8},
        C={2: 9, 3: 9, 4: 8, 5: 8},
    )
    assert found == {
        "A": tasks(ACTIVE, 4, 5) | tasks(STANDBY, 0, 1),
        "B": tasks(ACTIVE, 0, 1) | tasks(STANDBY, 2, 3),
        "C": tasks(ACTIVE, 2, 3) | tasks(STANDBY, 4, 5),
    }


def test_others_give_up_the_tasks_whose_state_a_returning_process_has() -> None:
    members = {**new(A="p"), "B": ("q", tasks(ACTIVE, 0, 2, 3)), "C": ("r", tasks(ACTIVE, 1, 4, 5))}
    found = with_state(members, 6, A={0: 9, 1: 9})
    assert found == {"A": tasks(ACTIVE, 0, 1), "B": tasks(ACTIVE, 2, 3), "C": tasks(ACTIVE, 4, 5)}


def test_state_that_one_member_reports_counts_for_its_whole_process() -> None:
    found = with_state(new(A="p", B="p", C="q", D="q"), 4, A={2: 9, 3: 9})
    assert found["A"] | found["B"] == tasks(ACTIVE, 2, 3)


def test_reported_state_moves_no_task_of_a_balanced_group() -> None:
    members = {"A": ("p", tasks(ACTIVE, 0)), "B": ("q", tasks(ACTIVE, 1))}
    assert with_state(members, 2, A={1: 9}, B={0: 9, 7: 9}) == {"A": tasks(ACTIVE, 0), "B": tasks(ACTIVE, 1)}


def test_process_with_all_state_gets_only_its_share() -> None:
    found = with_state(new(A="p", B="q", C="r"), 6, standbys=1, A=dict.fromkeys(range(6), 9))
    assert [Counter(role for role, _ in each) for each in found.values()] == [{ACTIVE: 2, STANDBY: 2}] * 3


@pytest.mark.parametrize("seed", range(30))
def test_no_active_task_lacks_its_state_after_a_restart_with_standbys_that_were_up_to_date(seed: int) -> None:
    rng = random.Random(seed)
    members = new(**{f"m{number}": f"p{number}" for number in range(rng.randint(2, 7))})
    count, standbys = rng.randint(1, 30), rng.randint(1, 2)
    before = list(with_state(members, count, standbys=standbys).values())
    rng.shuffle(before)
    offsets = {name: {index: 9 for _, (_, index) in had} for name, had in zip(members, before, strict=True)}

    found = with_state(members, count, standbys=standbys, **offsets)

    active = {name: [index for role, (_, index) in each if role == ACTIVE] for name, each in found.items()}
    assert sorted(index for each in active.values() for index in each) == list(range(count))
    assert all(set(each) <= offsets[name].keys() for name, each in active.items())
    assert max(map(len, active.values())) - min(map(len, active.values())) <= 1


# --- stateful tasks beside stateless ones ----------------------------------------------------------------------------


def active_by_process(members, found, subtopologies):
    return Counter(
        members[name][0] for name in found for role, task in found[name] if role == ACTIVE and task[0] in subtopologies
    )


@pytest.mark.parametrize("threads", [1, 2, 6, 16])
def test_added_instance_gets_half_of_the_stateful_tasks_when_the_first_reports_all_state(threads):
    counts, reported = {"0": 6, "1": 6}, {"A0": {("1", index): 9 for index in range(6)}}
    alone = assigned(new(**{f"A{n}": "p" for n in range(threads)}), counts, stateful="1")
    members = {name: ("p", own) for name, own in alone.items()} | new(**{f"B{n}": "q" for n in range(threads)})

    found = finish(assign_tasks(members, counts, stateful={"1"}, standby_replicas=0, task_offsets=reported))

    assert active_by_process(members, found, "0") == active_by_process(members, found, "1") == {"p": 3, "q": 3}


@pytest.mark.parametrize("seed", range(30))
def test_stateful_tasks_and_totals_are_even_and_then_stay_where_they_are(seed):
    rng = random.Random(seed)
    counts, found = {name: rng.randint(1, 9) for name in "012"}, {}
    everything = [(name, index) for name, count in counts.items() for index in range(count)]
    for _ in range(4):
        members = {f"m{n}": (f"p{n % 4}", found.get(f"m{n}", set())) for n in rng.sample(range(16), rng.randint(1, 12))}
        reported = {name: dict.fromkeys(rng.sample(everything, 3), rng.randint(8, 9)) for name in members}
        options = {"stateful": {"1", "2"}, "standby_replicas": 0, "task_offsets": reported}

        found = finish(assign_tasks(members, counts, **options))

        for subtopologies in ("12", "012"):
            numbers = [sum(task[0] in subtopologies for _, task in own) for own in found.values()]
            assert max(numbers) - min(numbers) <= 1
        stateful = active_by_process(members, found, "12")
        for process, threads in Counter(process for process, _ in members.values()).items():
            assert abs(stateful[process] - stateful.total() * threads / len(members)) < 1
        unchanged = {name: (members[name][0], own) for name, own in found.items()}
        assert finish(assign_tasks(unchanged, counts, **options)) == found
