"""A node: builds, starts and stops all services, and runs them in a process.

Read `node.py` first. `process.py` runs a node on uvloop.

| module | contents |
|---|---|
| `node.py`, `start_checks.py` | the steps of the start and the stop, and what can prevent a start |
| `optional_parts.py` | adds the extensions to these steps |
| `failover.py`, `storage_watch.py` | act on the status of this node, and on failures of its storage |
| `internal_replicas.py` | asks for the replicas that internal topics lack |
| `security.py`, `certificates.py`, `token_keys.py` | follow changes of certificates, users and OAuth keys |
| `open_controllers.py`, `private_files.py` | keep strangers from the controller's listener and the data |
| `file_watch.py` | notices open files that another program has removed |
"""
