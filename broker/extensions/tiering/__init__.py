"""Tiered storage (KIP-405): copies closed segments to an object store, and reads them from there.

Imported only if `remote.log.storage.system.enable` is set. The controller decides about all remote segments, and the
metadata of the cluster lists them: see `metadata/remote_logs.py` and `controller/remote_logs.py`.

A partition's local log does not know about its remote segments. Readers use local files where they exist. Below the
start of the local log, they use the remote segments. `partition/whole_log.py` sees both.

Read `tiering.py` first. Then read `maintenance.py` and `uploader.py` for uploads, `cleanup.py` and `ownership.py` for
deletions, `lineage_checkpoint.py` and `lost_segments.py` for recovery, or `remote_reader.py` for fetches.
"""
