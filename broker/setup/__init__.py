"""The set-up file: topics, settings of groups, schemas, mirrors, users, ACLs, quotas and first records, in YAML.

It works with any Kafka-compatible cluster, through `client/`. Nothing of this package is imported without such a file.

    yaml_tree  →  reader  →  description  →  applying  →  topics, subjects, first_records, mirrors, access
                                         →  pruning
    exported_topics, exported_schemas  →  exporting  →  yaml_text
"""

from millstream.broker.setup.applying import Target, apply_setup, plan_setup
from millstream.broker.setup.description import Setup, SetupError
from millstream.broker.setup.plan import Change
from millstream.broker.setup.reader import read_setup
from millstream.broker.setup.topics_variable import topics_from_variable

__all__ = [
    "Change",
    "Setup",
    "SetupError",
    "Target",
    "apply_setup",
    "plan_setup",
    "read_setup",
    "topics_from_variable",
]
