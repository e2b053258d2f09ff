"""The formats of schemas, and the values that are written with them. Nothing here needs a node.

| module | job |
|---|---|
| `parsing` | parses and compares schemas of all types |
| `avro/`, `json_schema/`, `protobuf/` | the schemas, compatibility rules and values of one type |
| `values/` | keys and values as JSON and back, with the schemas of any registry |
| `refusals` | explains why a registry refuses a schema |

The registry itself is in extensions/schemas. Import each module by itself, so that commands load little.
"""
