"""Sequences of backups, restores and recoveries, with simulated nodes and the real commands.

| module | contents |
|---|---|
| `site.py` | the machines, and what an operator and clients can do there |
| `model.py` | the procedures of the manual, what each may lose, and the invariant |
"""
