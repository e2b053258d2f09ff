"""Evens out the replicas and the preferred leaders of partitions over nodes. Pure functions.

Partitions form nested groups, which are balanced from the smallest to the largest:

1. each topic
2. for replicas: the users' topics with the same replication factor, and likewise the internal ones
3. all topics of users, and all internal ones, which are many and nearly empty
4. the whole cluster

A change for a larger group never makes a smaller one less even. So each change is progress, and balancing ends.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterator

from millstream.broker.text.topic_names import is_internal
from millstream.protocol import TopicPartition

# A group is named by its path from the whole cluster, which is the empty tuple.
Group = tuple[bool | int | str, ...]
Replicas = dict[TopicPartition, list[int]]
# Gets the replicas of a partition, a source and a target node. Returns the new replicas, or None if it is not allowed.
Change = Callable[[list[int], int, int], list[int] | None]


def balance_replicas(replicas: Replicas, nodes: Collection[int], replaced: Change) -> None:
    """Change `replicas` in place. Those on other nodes than `nodes` stay."""
    counts = _Counts(replicas, nodes, slice(None), replaced)
    while sum(counts.even_out(group) for group in counts.groups):
        pass


def balance_leaders(replicas: Replicas, nodes: Collection[int]) -> None:
    """Change the order of `replicas` in place."""
    counts = _Counts(replicas, nodes, slice(1), _led_by)
    while sum(counts.even_out(group) or counts.pass_on(group) for group in counts.groups):
        pass


def _led_by(replicas: list[int], source: int, target: int) -> list[int] | None:
    return [target, *(node for node in replicas if node != target)] if target in replicas else None


class _Counts:
    """How many replicas each node has in each group. `counted` selects the replicas of a partition that count."""

    def __init__(self, replicas: Replicas, nodes: Collection[int], counted: slice, change: Change) -> None:
        self._replicas, self._nodes, self._counted, self._change = replicas, sorted(nodes), counted, change
        self._counts: dict[Group, dict[int, int]] = defaultdict(lambda: defaultdict(int))
        # `_members` has the partitions of each topic, and `_parts` the subgroups of each larger group.
        self._members: dict[Group, list[TopicPartition]] = defaultdict(list)
        self._parts: dict[Group, list[Group]] = {}
        for partition in sorted(replicas):
            topic = self._topic_of(partition)
            self._members[topic].append(partition)
            for node in replicas[partition][counted]:
                self._counts[topic][node] += 1
        # A topic with one partition cannot be uneven.
        self.groups = [topic for topic, members in self._members.items() if len(members) > 1]
        groups = list(self._members)
        while groups and groups != [()]:
            groups = self._add_larger_groups(groups)
            self.groups += groups

    def _topic_of(self, partition: TopicPartition) -> Group:
        return is_internal(partition[0]), len(self._replicas[partition][self._counted]), partition[0]

    def _add_larger_groups(self, parts: list[Group]) -> list[Group]:
        """Add up the counts of `parts` in the next larger groups, and return those."""
        larger: dict[Group, list[Group]] = defaultdict(list)
        for part in parts:
            larger[part[:-1]].append(part)
        for group, own_parts in larger.items():
            counts = self._counts[group]
            for part in own_parts:
                for node, count in self._counts[part].items():
                    counts[node] += count
        self._parts.update(larger)
        return list(larger)

    def even_out(self, group: Group) -> bool:
        """Make all changes from one node directly to another. Returns whether there were any."""
        counts, has_changed = self._counts[group], False
        blocked: set[tuple[int, int]] = set()
        larger = [self._counts[other] for other in _with_larger_ones(group)]
        while pairs := [pair for pair in self._uneven_pairs(group) if pair not in blocked]:
            # The larger groups decide between equal pairs, which saves them moves of their own.
            source, target = max(pairs, key=lambda pair: [of_group[pair[0]] - of_group[pair[1]] for of_group in larger])
            # So many changes take neither node beyond the average.
            wanted = max(1, (counts[source] - counts[target]) // len(self._nodes))
            for partition, changed in self._changes(group, source, target):
                self._set(partition, changed)
                wanted, has_changed = wanted - 1, True
                if not wanted:
                    break
            else:
                blocked.add((source, target))
        return has_changed

    def pass_on(self, group: Group) -> bool:
        """Let one node give a leadership to another through a chain of nodes. Returns whether that was possible.

        A node can only lead partitions of which it has a replica, so a direct change may not exist."""
        for source in dict.fromkeys(source for source, _ in self._uneven_pairs(group)):
            if chain := self._chain_from(group, source):
                for partition, changed in chain:
                    self._set(partition, changed)
                return True
        return False

    def _uneven_pairs(self, group: Group) -> list[tuple[int, int]]:
        """Each source and target whose counts differ by two or more."""
        counts = [(node, self._counts[group].get(node, 0)) for node in self._nodes]
        lowest = min((count for _, count in counts), default=0)
        sources = [(node, count) for node, count in counts if count - lowest >= 2]
        return [(source, target) for source, many in sources for target, few in counts if many - few >= 2]

    def _changes(self, group: Group, source: int, target: int) -> Iterator[tuple[TopicPartition, list[int]]]:
        """The changes within `group` that make none of its parts less even. The caller may make each one at once."""
        for part in self._parts.get(group, ()):
            counts, changes = self._counts[part], self._changes(part, source, target)
            while counts[source] > counts[target] and (change := next(changes, None)):
                yield change
        if group in self._parts:
            return
        for partition in self._members[group]:
            own = self._replicas[partition]
            if source in own[self._counted] and (changed := self._change(own, source, target)):
                yield partition, changed

    def _chain_from(self, group: Group, source: int) -> list[tuple[TopicPartition, list[int]]]:
        """A breadth-first search for changes that end at a node with fewer leaders. Empty if there are none.

        A state is a group and a node that has one leader too many in it."""
        counts = self._counts[group]
        chains: dict[tuple[Group, int], list[tuple[TopicPartition, list[int]]]] = {(group, source): []}
        states = deque(chains)
        while states:
            present, node = state = states.popleft()
            if present == group and counts[source] - counts[node] >= 2:
                return chains[state]
            for following, changes in self._steps(present, node, within=group):
                if following not in chains:
                    chains[following] = chains[state] + changes
                    states.append(following)
        return []

    def _steps(
        self, group: Group, node: int, within: Group
    ) -> Iterator[tuple[tuple[Group, int], list[tuple[TopicPartition, list[int]]]]]:
        """The next states of a chain. Only a node above a group's average gives, and only one below it takes."""
        if group != within and self._above_average(group, node) < 0:
            yield (group[:-1], node), []
        for part in self._parts.get(group, ()):
            if self._above_average(part, node) > 0:
                yield (part, node), []
        if group not in self._parts:
            for target in self._nodes:
                if change := next(self._changes(group, node, target), None):
                    yield (group, target), [change]

    def _above_average(self, group: Group, node: int) -> float:
        counts = self._counts[group]
        return counts[node] - sum(counts[other] for other in self._nodes) / len(self._nodes)

    def _set(self, partition: TopicPartition, changed: list[int]) -> None:
        for group in _with_larger_ones(self._topic_of(partition)):
            for node in self._replicas[partition][self._counted]:
                self._counts[group][node] -= 1
            for node in changed[self._counted]:
                self._counts[group][node] += 1
        self._replicas[partition] = changed


def _with_larger_ones(group: Group) -> list[Group]:
    return [group[:length] for length in range(len(group), -1, -1)]
