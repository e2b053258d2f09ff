"""Mirrors: copies topics of another cluster at equal offsets (KIP-1279).

    source ──Fetch──> SourceReader (thread) ──batches──> Link (event loop) ──append──> partition ──> followers

The leader of a copied partition fetches from the source as a consumer, and appends the batches unchanged. Its followers
replicate them as always. One node looks for new topics and for everything else that is copied.

Read `mirrors.py` first, then `incoming/link.py` and `incoming/mirrored_partition.py`.

| part | contents |
|---|---|
| `mirrors.py` | the mirrors of a node. `operations/mirror_settings.py` has their settings |
| `asking.py` | questions to the other nodes of this cluster |
| `source.py`, `transfer_sizes.py` | requests to the other cluster, and how much is transferred at once |
| `first_contact.py` | the checks before a new mirror copies, which wait while the other cluster does not answer |
| `faults.py` | which errors last until an operator acts |
| `incoming/` | copies records to this cluster, and looks for new topics |
| `outgoing/` | the other direction |
| `sync/` | copies settings, groups, ACLs and schemas, or reports their differences |
| `verify/` | compares both sides as a client |
| `commands/` | carries out the commands, and collects the status |

Without a mirror, a node does not import this package.
"""
