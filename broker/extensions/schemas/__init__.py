"""The schema registry: Confluent's REST interface, with its data in the topic `_schemas`.

It is off unless `schema.registry.enable` is set, and nothing of this package is imported then.

The leader of `_schemas` answers all requests. The other brokers forward theirs. Like the coordinators of groups and
transactions, it rebuilds its state from the records of the topic, and answers when its records are replicated.

Read the modules in the order in which a request passes them:

    http_port  →  registry  →  routes  →  registration, matching, settings, deletion  →  state
                                              └─ stored_schemas  →  the formats in broker/schemas/
"""
