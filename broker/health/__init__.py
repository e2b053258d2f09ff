"""Decides what is wrong with a cluster and its nodes.

`cluster.py` checks the metadata image and the quorum, `node.py` the state of one node, `replicas.py` its replicas, and
`queues.py` its share groups. All return findings. Health checks, `millstream cluster health`, the console, metrics and
alerts all show these findings, in the same words. `upgrade.py` and `groups.py` explain what is no fault of the cluster:
an unfinished upgrade, and the lag of a group. `operations/group_causes.py` collects the facts about that lag.

This package re-exports nothing, so that a starting node can import `node.py` without loading the other modules.
"""
