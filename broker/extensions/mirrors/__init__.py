"""Mirrors: copies topics of another cluster at equal offsets (KIP-1279).

    source ──Fetch──> SourceReader (thread) ──batches──> Link (event loop) ──append──> partition ──> followers

The leader of a copied partition fetches from the source as a consumer, and appends the batches unchanged. Its followers
replicate them as always. One node looks for new topics and for everything else that is copied.

Read `mirrors.py` first, then `link.py` and `mirrored_partition.py`.

| module | contents |
|---|---|
| `settings.py` | the settings of a mirror |
| `source_reader.py` | a thread that fetches from one broker of the source |
| `batches.py`, `portions.py` | what is appended of an answer, and how large answers are |
| `link.py` | the copies of one mirror that this node leads |
| `appending.py` | appends what the threads deliver, and syncs it without delaying other clients |
| `mirrored_partition.py` | one copy: appends, follows the source's log start, ends transactions |
| `partition_states.py` | the states of copies, and what happens when a copy and its source differ |
| `rewinder.py` | moves groups back to the end of a truncated copy |
| `refresh.py` | looks for new topics; calls what copies settings, groups and access control lists |
| `setting_rules.py`, `group_settings.py`, `cluster_differences.py`, `left_out.py` | differences are copied or named |
| `outgoing.py` | the other direction |
| `verify.py`, `late_records.py` | compare both sides as a client; `checks.py` does so on a node |
| `deletions.py` | which records a failback will delete |
| `mirrors.py` | the mirrors of a node |
| `commands.py`, `moving.py` | carry out the commands; `completeness.py` finds out what the copies lack |
| `rhythms.py` | whether a slow producer may still write to the source |

Without a mirror, a node does not import this package.
"""
