"""Every stored mark: a special name or value that gives a field of an existing format another meaning.

Data directories contain these, so none may change, and all must stay readable. Add no more: a new meaning gets a typed
field and the next `metadata.version`. docs/decisions/0007 has the same list.

One mark is defined in `protocol`, which cannot import this module: a producer id from `CHOSEN_PRODUCER_ID_MIN` on is
that of a topic's first records, see `setup/first_records.py`.
"""

# --- resource names of the brokers' config records ---

# The static settings that nodes have published, by node id. See `metadata/node_settings.py`.
NODE_SETTINGS_RESOURCE = "static"
# Which cluster owns the objects of tiered storage. `metadata/object_owners.py` explains its keys.
OBJECTS_RESOURCE = "objects"
OWNER_KEY = "owner"
RECOVERED_KEY_PREFIX = "recovered."
END_KEY_PREFIX = "end."
# `millstream recover` has made the cluster whose id is under this key.
REBUILT_RESOURCE = "rebuilt"
REBUILT_KEY = "cluster.id"
# Some broker settings are stored under "1+" instead of "1", or "+" for all brokers.
APART_SUFFIX = "+"

# --- values of config records ---

# Begins a cluster-wide min.insync.replicas that nodes have set, not an operator. "+2" means 2.
AUTOMATIC = "+"
# Among the published settings of a node: its default of min.insync.replicas depends on the replicas, and is not 1.
MIN_ISR_BY_REPLICAS = "min.insync.replicas.by.replicas"

# --- values of `PartitionImage.last_directory` ---
# No directory has such an id.

# The last in-sync replica has lost records, although its broker has the same directory as before.
FILES_LOST = b"\xff" * 16
# The last in-sync replica may have an old version of its files. It only leads if no eligible replica is left.
MAY_BE_OLD = b"\xfe" * 16
# The last in-sync replica has lost its page cache. An int64 follows: the offset at which its metadata log then ended.
POWER_FAILURE_PREFIX = b"\xfd" * 8

# --- `RemoteSegment.writer`, which also begins the name of an object ---

# The writer is `owner * WRITER_EPOCHS + leader_epoch`.
WRITER_EPOCHS = 10**10
# The owner of segments whose writer is only a leader epoch.
NO_OWNER = 0

# --- files ---

# Follows the process id in `.lock`. Its empty second line says that the node renews `object-lineage`.
LOCK_ENDING = b"\n\n"
# That of a node which did not renew it.
LOCK_ENDING_WITHOUT_LINEAGE = b"\n"
