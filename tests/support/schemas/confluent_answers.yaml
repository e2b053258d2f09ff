# Schemas and requests, with the answers of Confluent's registry 8.3.1.
#
# Every answer under `confluent` was observed, none only read in the source. The registry was compiled from its public
# source, with Avro 1.12.1, Wire 5.5.0, everit 1.14.6, and json-sKema 0.29.0 in place of 0.30.0. It had its default
# settings. Where Millstream answers differently on purpose, the row has `here` and `why`.

# The stored text or the error code. A second answer is that with `normalize`. The answer to a descriptor is also the
# text that Java's serializer derives from it, because both use the same code.
schemas:
- name: AVRO NaN as default
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": "NaN"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":"NaN"}]}'
- name: AVRO infinite default
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "float", "default": "-Infinity"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"float","default":"-Infinity"}]}'
- name: AVRO number in a string as default
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "float", "default": "1.50"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"float","default":1.5}]}'
- name: AVRO word as default of a double
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": "many"}]}'
  confluent:
  - 42201
- name: AVRO NaN as default of a union
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": ["double", "null"], "default": "NaN"}]}'
  confluent:
  - 42201
- name: AVRO integer as default of a double
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": 1}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":1}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":1.0}]}'
- name: AVRO integer default in a union
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": ["float", "null"], "default": 1}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":["float","null"],"default":1}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":["float","null"],"default":1.0}]}'
- name: AVRO fraction as default of an int
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "default": 1.0}]}'
  confluent:
  - 42201
- name: AVRO default of the second branch
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": ["null", "string"], "default": "x"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":["null","string"],"default":"x"}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":["null","string"]}]}'
  here:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":["null","string"],"default":"x"}]}'
  why: Confluent's text loses something
- name: AVRO unknown symbol as default
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "enum", "name": "E", "symbols": ["A", "B"]}, "default": "C"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"enum","name":"E","symbols":["A","B"]},"default":"C"}]}'
- name: AVRO default with other key order
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "map", "values": "int"}, "default": {"b": 1, "a": 2}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"map","values":"int"},"default":{"b":1,"a":2}}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"map","values":"int"},"default":{"a":2,"b":1}}]}'
- name: AVRO default of bytes
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "bytes", "default": "ÿ"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"bytes","default":"ÿ"}]}'
- name: AVRO record default with a further key
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}, "default": {"a": "", "z": 1}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]},"default":{"a":"","z":1}}]}'
  - 42201
  here:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]},"default":{"a":"","z":1}}]}'
  why: more is accepted
- name: AVRO record default without a nullable field
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "N", "fields": [{"name": "a", "type": ["null", "int"]}]}, "default": {}}]}'
  confluent:
  - 42201
- name: AVRO same record twice
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}, {"name": "b", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]}},{"name":"b","type":"P"}]}'
- name: AVRO same record twice with another doc
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}, {"name": "b", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}], "doc": "x"}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]}},{"name":"b","type":"P"}]}'
- name: AVRO two records of one name
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}, {"name": "b", "type": {"type": "record", "name": "P", "fields": []}}]}'
  confluent:
  - 42201
- name: AVRO name before definition
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "P"}, {"name": "b", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]}},{"name":"b","type":"P"}]}'
- name: AVRO name before definition in a namespace
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": ["null", "P"], "default": null}, {"name": "c", "type": {"type": "array", "items": "n.P"}}, {"name": "b", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}], "namespace": "n"}'
  confluent:
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":["null",{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]}],"default":null},{"name":"c","type":{"type":"array","items":"P"}},{"name":"b","type":"P"}]}'
- name: AVRO default before definition
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "E", "default": "A"}, {"name": "b", "type": {"type": "enum", "name": "E", "symbols": ["A", "B"]}}]}'
  confluent:
  - 42201
  here:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"enum","name":"E","symbols":["A","B"]},"default":"A"},{"name":"b","type":"E"}]}'
  why: more is accepted
- name: AVRO union of records that refer to each other
  schema: '[{"type": "record", "name": "A", "fields": [{"name": "a", "type": ["null", "B"]}]}, {"type": "record", "name": "B", "fields": [{"name": "a", "type": ["null", "A"]}]}]'
  confluent:
  - '[{"type":"record","name":"A","fields":[{"name":"a","type":["null",{"type":"record","name":"B","fields":[{"name":"a","type":["null","A"]}]}]}]},"B"]'
- name: AVRO order in capitals
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "order": "IGNORE"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int","order":"ignore"}]}'
- name: AVRO order null
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "order": null}]}'
  confluent:
  - 42201
- name: AVRO doc that is no string
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "doc": 5}], "doc": ["x"]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}'
- name: AVRO doc null
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "doc": null}], "doc": null}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}'
- name: AVRO empty doc
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "doc": ""}], "doc": ""}'
  confluent:
  - '{"type":"record","name":"R","doc":"","fields":[{"name":"a","type":"int","doc":""}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int","doc":""}]}'
- name: AVRO namespace null
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "I", "fields": [], "namespace": null}}], "namespace": "n"}'
  confluent:
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","fields":[]}}]}'
- name: AVRO empty namespace
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "I", "fields": [], "namespace": ""}}, {"name": "b", "type": "I"}], "namespace": "n"}'
  confluent:
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","namespace":"","fields":[]}},{"name":"b","type":"I"}]}'
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","fields":[]}},{"name":"b","type":"I"}]}'
  here:
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","namespace":"","fields":[]}},{"name":"b","type":"I"}]}'
  why: Confluent's text loses something
- name: AVRO namespace that is a number
  schema: '{"type": "record", "name": "R", "fields": [], "namespace": 1}'
  confluent:
  - '{"type":"record","name":"R","fields":[]}'
- name: AVRO namespace with a hyphen
  schema: '{"type": "record", "name": "R", "fields": [], "namespace": "a-b"}'
  confluent:
  - 42201
  here:
  - '{"type":"record","name":"R","namespace":"a-b","fields":[]}'
  why: more is accepted
- name: AVRO name with an umlaut
  schema: '{"type": "record", "name": "Größe", "fields": []}'
  confluent:
  - 42201
  here:
  - '{"type":"record","name":"Größe","fields":[]}'
  why: more is accepted
- name: AVRO name with a leading dot
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": ".I", "fields": []}}], "namespace": "n"}'
  confluent:
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","namespace":"","fields":[]}}]}'
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","fields":[]}}]}'
  here:
  - '{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":{"type":"record","name":"I","namespace":"","fields":[]}}]}'
  why: Confluent's text loses something
- name: AVRO name with a dollar
  schema: '{"type": "record", "name": "A$B", "fields": []}'
  confluent:
  - 42201
- name: AVRO record named like a type
  schema: '{"type": "record", "name": "record", "fields": []}'
  confluent:
  - '{"type":"record","name":"record","fields":[]}'
- name: AVRO record named string in a namespace
  schema: '{"type": "record", "name": "string", "fields": [], "namespace": "n"}'
  confluent:
  - '{"type":"record","name":"string","namespace":"n","fields":[]}'
- name: AVRO repeated aliases
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "aliases": ["z", "b", "z"]}], "aliases": ["Z", "o.B", "Z"]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int","aliases":["z","b"]}],"aliases":["Z","o.B"]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int","aliases":["b","z"]}],"aliases":["Z","o.B"]}'
- name: AVRO alias that is no name
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "aliases": ["a b"]}], "aliases": ["1 x"]}'
  confluent:
  - 42201
  here:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int","aliases":["a b"]}],"aliases":["1 x"]}'
  why: more is accepted
- name: AVRO aliases null
  schema: '{"type": "record", "name": "R", "fields": [], "aliases": null}'
  confluent:
  - 42201
- name: AVRO alias without a namespace
  schema: '{"type": "record", "name": "R", "fields": [], "namespace": "n", "aliases": [".Old"]}'
  confluent:
  - '{"type":"record","name":"R","namespace":"n","fields":[],"aliases":["Old"]}'
- name: AVRO enum default null
  schema: '{"type": "enum", "name": "E", "symbols": ["A", "B"], "default": null}'
  confluent:
  - '{"type":"enum","name":"E","symbols":["A","B"]}'
- name: AVRO enum default that is a number
  schema: '{"type": "enum", "name": "E", "symbols": ["A", "B"], "default": 1}'
  confluent:
  - '{"type":"enum","name":"E","symbols":["A","B"]}'
- name: AVRO enum without symbols
  schema: '{"type": "enum", "name": "E", "symbols": []}'
  confluent:
  - '{"type":"enum","name":"E","symbols":[]}'
- name: AVRO error
  schema: '{"type": "error", "name": "R", "fields": [{"name": "a", "type": "int"}]}'
  confluent:
  - '{"type":"error","name":"R","fields":[{"name":"a","type":"int"}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}'
- name: AVRO decimal
  schema: '{"type": "bytes", "scale": 2, "connect.name": "D", "precision": 9, "logicalType": "decimal"}'
  confluent:
  - '{"type":"bytes","scale":2,"connect.name":"D","precision":9,"logicalType":"decimal"}'
  - '{"type":"bytes","logicalType":"decimal","precision":9,"scale":2,"connect.name":"D"}'
- name: AVRO decimal with scale 0
  schema: '{"type": "bytes", "scale": 0, "a": 1, "precision": 9, "logicalType": "decimal"}'
  confluent:
  - '{"type":"bytes","scale":0,"a":1,"precision":9,"logicalType":"decimal"}'
  - '{"type":"bytes","logicalType":"decimal","precision":9,"a":1,"scale":0}'
- name: AVRO decimal without precision
  schema: '{"type": "bytes", "logicalType": "decimal", "a": 1}'
  confluent:
  - '{"type":"bytes","logicalType":"decimal","a":1}'
  - '{"type":"bytes","a":1,"logicalType":"decimal"}'
- name: AVRO timestamp
  schema: '{"type": "long", "logicalType": "timestamp-millis", "connect.version": 1}'
  confluent:
  - '{"type":"long","logicalType":"timestamp-millis","connect.version":1}'
- name: AVRO unknown logical type
  schema: '{"type": "long", "logicalType": "x", "a": 1}'
  confluent:
  - '{"type":"long","logicalType":"x","a":1}'
  - '{"type":"long","a":1,"logicalType":"x"}'
- name: AVRO property null
  schema: '{"type": "int", "a": null}'
  confluent:
  - '{"type":"int","a":null}'
- name: AVRO numbers in properties
  schema: '{"type":"int","a":1.10,"b":1e2,"c":12345678901234567890123,"d":-0.0}'
  confluent:
  - '{"type":"int","a":1.1,"b":100.0,"c":12345678901234567890123,"d":-0.0}'
  - 42201
  here:
  - '{"type":"int","a":1.1,"b":100.0,"c":12345678901234567890123,"d":-0.0}'
  why: more is accepted
- name: AVRO attributes of other types
  schema: '{"type": "string", "name": "x", "doc": "d", "size": 1, "default": "", "aliases": ["a"]}'
  confluent:
  - '{"type":"string","default":""}'
- name: AVRO type in an object
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": {"type": "int"}}}]}'
  confluent:
  - 42201
  here:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}'
  why: more is accepted
- name: AVRO name in an object
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}, {"name": "b", "type": {"type": "P"}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]}},{"name":"b","type":"P"}]}'
- name: AVRO empty union
  schema: '[]'
  confluent:
  - '[]'
- name: AVRO field with attributes of a type
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "string", "logicalType": "uuid", "namespace": "x", "items": "int"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"string","logicalType":"uuid","namespace":"x","items":"int"}]}'
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"string","items":"int","logicalType":"uuid","namespace":"x"}]}'
- name: AVRO size in a string
  schema: '{"type": "fixed", "name": "X", "size": "4"}'
  confluent:
  - 42201
- name: AVRO size 0
  schema: '{"type": "fixed", "name": "X", "size": 0}'
  confluent:
  - '{"type":"fixed","name":"X","size":0}'
- name: AVRO repeated key
  schema: '{"type":"int","type":"long"}'
  confluent:
  - '"long"'
- name: AVRO text behind the schema
  schema: '"int" x'
  confluent:
  - 42201
- name: AVRO bare name
  schema: 'int '
  confluent:
  - 42201
- name: AVRO NaN without quotation marks
  schema: '{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":NaN}]}'
  confluent:
  - 42201
- name: AVRO two arrays in a union
  schema: '[{"type": "array", "items": "int"}, {"type": "array", "items": "long"}]'
  confluent:
  - 42201
- name: AVRO symbol with a hyphen
  schema: '{"type": "enum", "name": "E", "symbols": ["A-B"]}'
  confluent:
  - 42201
- name: AVRO field with a dot
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a.b", "type": "int"}]}'
  confluent:
  - 42201
- name: AVRO name and namespace
  schema: '{"type": "record", "name": "a.R", "fields": [], "namespace": "b"}'
  confluent:
  - '{"type":"record","name":"R","namespace":"a","fields":[]}'
- name: AVRO default of a fixed with another size
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "fixed", "name": "X", "size": 2}, "default": "a"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"fixed","name":"X","size":2},"default":"a"}]}'
- name: AVRO default beyond 32 bits
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "default": 2147483648}]}'
  confluent:
  - 42201
- name: AVRO null as default of a string
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "string", "default": null}]}'
  confluent:
  - 42201
- name: AVRO string as default of a boolean
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "boolean", "default": "true"}]}'
  confluent:
  - 42201
- name: AVRO NaN in an array
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "array", "items": "double"}, "default": ["NaN"]}]}'
  confluent:
  - 42201
- name: AVRO hexadecimal default
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": "0x1p1"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":2.0}]}'
- name: AVRO invalid decimal
  schema: '{"type": "int", "logicalType": "decimal", "precision": -1}'
  confluent:
  - '{"type":"int","logicalType":"decimal","precision":-1}'
- name: AVRO logical type that is a number
  schema: '{"type": "int", "logicalType": 5}'
  confluent:
  - '{"type":"int","logicalType":5}'
- name: AVRO same enum twice with other defaults
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "enum", "name": "E", "symbols": ["A", "B"]}}, {"name": "b", "type": {"type": "enum", "name": "E", "symbols": ["A", "B"], "default": "A"}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"enum","name":"E","symbols":["A","B"]}},{"name":"b","type":"E"}]}'
- name: AVRO recursive record twice
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "N", "fields": [{"name": "a", "type": ["null", "N"]}]}}, {"name": "b", "type": {"type": "record", "name": "N", "fields": [{"name": "a", "type": ["null", "N"]}]}}]}'
  confluent:
  - 42201
  here:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"N","fields":[{"name":"a","type":["null","N"]}]}},{"name":"b","type":"N"}]}'
  why: more is accepted
- name: AVRO same record twice with other aliases
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}, {"name": "b", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}], "aliases": ["Q"]}}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"record","name":"P","fields":[{"name":"a","type":"string"}]}},{"name":"b","type":"P"}]}'
- name: AVRO name before definition without a namespace
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "I"}, {"name": "b", "type": {"type": "record", "name": "I", "fields": [], "namespace": ""}}], "namespace": "n"}'
  confluent:
  - 42201
- name: AVRO two logical types of long in a union
  schema: '[{"type": "long", "logicalType": "timestamp-millis"}, "long"]'
  confluent:
  - 42201
- name: AVRO enum named like a record kind
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "enum", "name": "map", "symbols": ["A", "B"]}}, {"name": "b", "type": "map"}]}'
  confluent:
  - '{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"enum","name":"map","symbols":["A","B"]}},{"name":"b","type":"map"}]}'
- name: AVRO size with a decimal point
  schema: '{"type": "fixed", "name": "X", "size": 4.0}'
  confluent:
  - 42201
- name: AVRO order that is unknown
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "order": "up"}]}'
  confluent:
  - 42201
- name: AVRO request
  schema: '{"type": "request", "name": "R", "fields": []}'
  confluent:
  - 42201
- name: PROTOBUF field after a oneof
  schema: syntax = "proto3"; package p; message M { int32 a = 3; oneof o { string c = 5; string b = 4; } int32 d = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 3;\n  int32 d = 1;\n\n  oneof o {\n    string c = 5;\n    string b = 4;\n  }\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 d = 1;\n  int32 a = 3;\n\n  oneof o {\n    string b = 4;\n    string c = 5;\n  }\n}\n"
- name: PROTOBUF map
  schema: syntax = "proto3"; package p; message M { map<string,V> b = 2; map<int32, string> a = 1; } message V {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, V> b = 2;\n  map<int32, string> a = 1;\n}\nmessage V {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<int32, string> a = 1;\n  map<string, .p.V> b = 2;\n}\nmessage V {}\n"
- name: PROTOBUF map as Java writes it
  schema: syntax = "proto3"; package p; message M { repeated .p.M.AEntry a = 1; message AEntry { option map_entry = true; string key = 1; .p.V value = 2; } } message V {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated .p.M.AEntry a = 1;\n\n  message AEntry {\n    option map_entry = true;\n  \n    string key = 1;\n    .p.V value = 2;\n  }\n}\nmessage V {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, .p.V> a = 1;\n}\nmessage V {}\n"
- name: PROTOBUF message before a map
  schema: syntax = "proto3"; package p; message M { message V {} map<string, V> a = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, V> a = 1;\n\n  message V {}\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, .p.M.V> a = 1;\n\n  message V {}\n}\n"
  here:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  message V {}\n  map<string, V> a = 1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, .p.M.V> a = 1;\n\n  message V {}\n}\n"
  why: the order counts in the indexes of messages
- name: PROTOBUF enum before a message
  schema: syntax = "proto3"; package p; enum E { A = 0; C = 2; B = 1; } message M { enum F { X = 0; } message N { F f = 1; } N n = 1; E e = 2; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  N n = 1;\n  E e = 2;\n\n  message N {\n    F f = 1;\n  }\n  enum F {\n    X = 0;\n  }\n}\nenum E {\n  A = 0;\n  C = 2;\n  B = 1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .p.M.N n = 1;\n  .p.E e = 2;\n\n  message N {\n    .p.M.F f = 1;\n  }\n  enum F {\n    X = 0;\n  }\n}\nenum E {\n  A = 0;\n  B = 1;\n  C = 2;\n}\n"
- name: PROTOBUF optional
  schema: syntax = "proto3"; package p; message M { optional int32 a = 1; optional M _a = 2; repeated bytes c = 3; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  optional int32 a = 1;\n  optional M _a = 2;\n  repeated bytes c = 3;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  optional int32 a = 1;\n  optional .p.M _a = 2;\n  repeated bytes c = 3;\n}\n"
- name: PROTOBUF file options
  schema: syntax = "proto3"; package p; option java_package = "x"; option go_package = "a/b;c"; option optimize_for = SPEED; option java_multiple_files = true; message M {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption java_package = \"x\";\noption go_package = \"a/b;c\";\noption optimize_for = SPEED;\noption java_multiple_files = true;\n\nmessage M {}\n"
  - "syntax = \"proto3\";\npackage p;\n\noption go_package = \"a/b;c\";\noption java_multiple_files = true;\noption java_package = \"x\";\noption optimize_for = SPEED;\n\nmessage M {}\n"
- name: PROTOBUF field options
  schema: syntax = "proto3"; package p; message M { repeated int32 a = 1 [json_name = "b", packed = false, deprecated = true]; int64 b_c = 2 [json_name="bC", jstype = JS_STRING]; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated int32 a = 1 [\n    packed = false,\n    deprecated = true,\n    json_name = \"b\"\n  ];\n  int64 b_c = 2 [\n    jstype = JS_STRING,\n    json_name = \"bC\"\n  ];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated int32 a = 1 [\n    deprecated = true,\n    json_name = \"b\",\n    packed = false\n  ];\n  int64 b_c = 2 [\n    json_name = \"bC\",\n    jstype = JS_STRING\n  ];\n}\n"
- name: PROTOBUF custom options
  schema: 'syntax = "proto3"; package p; import "google/protobuf/descriptor.proto"; message Rule { int32 min = 1; int32 max = 2; repeated string in = 3; Rule inner = 4; } extend google.protobuf.FieldOptions { Rule rule = 5000; repeated int32 marks = 5001; } message M { int32 a = 1 [(rule).min = 1, (marks) = 0x10, (rule).max = 2, (marks) = 2]; int32 b = 2 [(.p.rule) = { in: "b" in: "a", min: 1; inner { max: 3 } }]; int32 c = 3 [(rule).inner.min = 1, (rule).inner.max = 2]; int32 d = 4 [(rule) = { in: ["x"] }]; }'
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/descriptor.proto\";\n\nmessage Rule {\n  int32 min = 1;\n  int32 max = 2;\n  repeated string in = 3;\n  Rule inner = 4;\n}\nmessage M {\n  int32 a = 1 [\n    (rule).min = 1,\n    (marks) = 0x10,\n    (rule).max = 2,\n    (marks) = 2\n  ];\n  int32 b = 2 [(.p.rule) = {\n    in: [\n      \"b\",\n      \"a\"\n    ],\n    min: 1,\n    inner: {\n      max: 3\n    }\n  }];\n  int32 c = 3 [\n    (rule).inner.min = 1,\n    (rule).inner.max = 2\n  ];\n  int32 d = 4 [(rule) = {\n    in: [\n      \"x\"\n    ]\n  }];\n}\n\nextend google.protobuf.FieldOptions {\n  Rule rule = 5000;\n  repeated int32 marks = 5001;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/descriptor.proto\";\n\nmessage Rule {\n  int32 min = 1;\n  int32 max = 2;\n  repeated string in = 3;\n  .p.Rule inner = 4;\n}\nmessage M {\n  int32 a = 1 [\n    (p.marks) = 16,\n    (p.marks) = 2,\n    (p.rule) = {\n      max: 2,\n      min: 1\n    }\n  ];\n  int32 b = 2 [(p.rule) = {\n    in: [\n      \"b\",\n      \"a\"\n    ],\n    inner: {\n      max: 3\n    },\n    min: 1\n  }];\n  int32 c = 3 [(p.rule) = {\n    inner: [\n      {\n        min: 1\n      },\n      {\n        max: 2\n      }\n    ]\n  }];\n  int32 d = 4 [(p.rule) = {\n    in: \"x\"\n  }];\n}\n\nextend .google.protobuf.FieldOptions {\n  .p.Rule rule = 5000;\n  repeated int32 marks = 5001;\n}\n"
- name: PROTOBUF options without their definition
  schema: 'syntax = "proto3"; package p; import "validate/validate.proto"; option (gen) = true; message M { option (m) = {}; string a = 1 [(validate.rules).string = {min_len: 1, in: []}, (l) = [1, 2], (k) = [1]]; }'
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"validate/validate.proto\";\n\noption (gen) = true;\n\nmessage M {\n  option (m) = {\n  };\n\n  string a = 1 [\n    (validate.rules).string = {\n      min_len: 1,\n      in: [\n      ]\n    },\n    (l) = [\n      1,\n      2\n    ],\n    (k) = [1]\n  ];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"validate/validate.proto\";\n\noption (gen) = true;\n\nmessage M {\n  option (m) = {\n  };\n\n  string a = 1 [\n    (k) = [1],\n    (l) = [\n      1,\n      2\n    ],\n    (validate.rules).string = {\n      min_len: 1\n    }\n  ];\n}\n"
- name: PROTOBUF unknown standard option
  schema: syntax = "proto3"; package p; message M { option colour = RED; int32 a = 1 [lazy = true, size = 1.50]; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  option colour = RED;\n\n  int32 a = 1 [\n    lazy = true,\n    size = 1.50\n  ];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  option colour = RED;\n\n  int32 a = 1 [\n    lazy = true,\n    size = 1.5\n  ];\n}\n"
- name: PROTOBUF tags
  schema: 'syntax = "proto3"; package p; import "confluent/meta.proto"; message M { option (confluent.message_meta).doc = "d"; string a = 1 [(confluent.field_meta).tags = "PII", (confluent.field_meta).tags = "X"]; bytes b = 2 [(confluent.field_meta) = { params: [{key: "precision", value: "8"}], doc: "it''s" }]; }'
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/meta.proto\";\n\nmessage M {\n  option (confluent.message_meta).doc = \"d\";\n\n  string a = 1 [\n    (confluent.field_meta).tags = \"PII\",\n    (confluent.field_meta).tags = \"X\"\n  ];\n  bytes b = 2 [(confluent.field_meta) = {\n    params: [\n      {\n        key: \"precision\",\n        value: \"8\"\n      }\n    ],\n    doc: \"it\\'s\"\n  }];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/meta.proto\";\n\nmessage M {\n  option (confluent.message_meta) = {\n    doc: \"d\"\n  };\n\n  string a = 1 [(confluent.field_meta) = {\n    tags: [\n      \"PII\",\n      \"X\"\n    ]\n  }];\n  bytes b = 2 [(confluent.field_meta) = {\n    doc: \"it\\'s\",\n    params: {\n      key: \"precision\",\n      value: \"8\"\n    }\n  }];\n}\n"
- name: PROTOBUF tags without their import
  schema: 'syntax = "proto3"; package p; message M { string a = 1 [(confluent.field_meta) = { tags: ["PII"] }]; }'
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  string a = 1 [(confluent.field_meta) = {\n    tags: [\n      \"PII\"\n    ]\n  }];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  string a = 1 [(confluent.field_meta) = {\n    tags: \"PII\"\n  }];\n}\n"
- name: PROTOBUF well-known types
  schema: syntax = "proto3"; package p; import "google/type/money.proto"; import "google/protobuf/timestamp.proto"; import "confluent/type/decimal.proto"; message M { google.protobuf.Timestamp a = 1; google.type.Money b = 2; confluent.type.Decimal c = 3; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/type/money.proto\";\nimport \"google/protobuf/timestamp.proto\";\nimport \"confluent/type/decimal.proto\";\n\nmessage M {\n  google.protobuf.Timestamp a = 1;\n  google.type.Money b = 2;\n  confluent.type.Decimal c = 3;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/type/decimal.proto\";\nimport \"google/protobuf/timestamp.proto\";\nimport \"google/type/money.proto\";\n\nmessage M {\n  .google.protobuf.Timestamp a = 1;\n  .google.type.Money b = 2;\n  .confluent.type.Decimal c = 3;\n}\n"
- name: PROTOBUF well-known type without its import
  schema: syntax = "proto3"; package p; message M { google.protobuf.Timestamp a = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  google.protobuf.Timestamp a = 1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .google.protobuf.Timestamp a = 1;\n}\n"
- name: PROTOBUF imports
  schema: syntax = "proto3"; package p; import public "google/protobuf/any.proto"; import "google/protobuf/empty.proto"; import "google/protobuf/duration.proto"; import "google/protobuf/empty.proto"; message M {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/empty.proto\";\nimport \"google/protobuf/duration.proto\";\nimport \"google/protobuf/empty.proto\";\nimport public \"google/protobuf/any.proto\";\n\nmessage M {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/duration.proto\";\nimport \"google/protobuf/empty.proto\";\nimport public \"google/protobuf/any.proto\";\n\nmessage M {}\n"
- name: PROTOBUF weak import
  schema: syntax = "proto3"; package p; import weak "google/protobuf/any.proto"; message M {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {}\n"
  here:
  - "syntax = \"proto3\";\npackage p;\n\nimport weak \"google/protobuf/any.proto\";\n\nmessage M {}\n"
  why: Confluent's text loses something
- name: PROTOBUF import without quotation marks
  schema: syntax = "proto3"; package p; import a.proto; message M {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"a.proto\";\n\nmessage M {}\n"
- name: PROTOBUF reserved
  schema: syntax = "proto3"; package p; message M { reserved "b", "a"; reserved 9 to max, 4 to 4, 2; int32 c = 1; } enum E { reserved 5 to max; reserved "Z"; option allow_alias = true; A = 0; C = 1; B = 1 [deprecated = true]; D = -1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved \"b\", \"a\";\n  reserved 9 to max, 4 to 4, 2;\n\n  int32 c = 1;\n}\nenum E {\n  reserved 5 to max;\n  reserved \"Z\";\n  option allow_alias = true;\n  A = 0;\n  C = 1;\n  B = 1 [deprecated = true];\n  D = -1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved 2;\n  reserved 4;\n  reserved 9 to max;\n  reserved \"a\";\n  reserved \"b\";\n\n  int32 c = 1;\n}\nenum E {\n  reserved 5 to max;\n  reserved \"Z\";\n  option allow_alias = true;\n  D = -1;\n  A = 0;\n  B = 1 [deprecated = true];\n  C = 1;\n}\n"
- name: PROTOBUF service
  schema: syntax = "proto3"; package p; service S { option deprecated = true; rpc A(M) returns (stream M) {} rpc B(stream .p.M) returns (M) { option idempotency_level = IDEMPOTENT; }; } message M {}
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {}\n\nservice S {\n  option deprecated = true;\n\n  rpc A (M) returns (stream M);\n  rpc B (stream .p.M) returns (M) {\n    option idempotency_level = IDEMPOTENT;\n  };\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {}\n\nservice S {\n  option deprecated = true;\n\n  rpc A (.p.M) returns (stream .p.M);\n  rpc B (stream .p.M) returns (.p.M) {\n    option idempotency_level = IDEMPOTENT;\n  };\n}\n"
- name: PROTOBUF defaults
  schema: syntax = "proto2"; package p; message M { optional string a = 1 [default = "é\n\"" 'x']; required int32 b = 2 [default = -0x10]; optional double c = 3 [default = 1.50]; optional E d = 4 [default = B]; optional bool e = 5 [default = true]; optional float f = 6 [default = inf]; optional double g = 7 [default = 1e3]; } enum E { B = 1; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional string a = 1 [default = \"é\\n\\\"x\"];\n  required int32 b = 2 [default = -0x10];\n  optional double c = 3 [default = 1.50];\n  optional E d = 4 [default = B];\n  optional bool e = 5 [default = true];\n  optional float f = 6 [default = inf];\n  optional double g = 7 [default = 1e3];\n}\nenum E {\n  B = 1;\n}\n"
  - "package p;\n\nmessage M {\n  optional string a = 1 [default = \"é\\n\\\"x\"];\n  required int32 b = 2 [default = -16];\n  optional double c = 3 [default = 1.5];\n  optional .p.E d = 4 [default = B];\n  optional bool e = 5 [default = true];\n  optional float f = 6 [default = inf];\n  optional double g = 7 [default = 1000];\n}\nenum E {\n  B = 1;\n}\n"
- name: PROTOBUF small default
  schema: syntax = "proto2"; package p; message M { optional double a = 1 [default = 0.00001]; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional double a = 1 [default = 0.00001];\n}\n"
  - "package p;\n\nmessage M {\n  optional double a = 1 [default = 0];\n}\n"
  here:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional double a = 1 [default = 0.00001];\n}\n"
  - "package p;\n\nmessage M {\n  optional double a = 1 [default = 0.00001];\n}\n"
  why: Confluent's text loses something
- name: PROTOBUF default of bytes
  schema: syntax = "proto2"; package p; message M { optional bytes a = 1 [default = "abc"]; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional bytes a = 1 [default = abc];\n}\n"
  - "package p;\n\nmessage M {\n  optional bytes a = 1 [default = abc];\n}\n"
  here:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional bytes a = 1 [default = \"abc\"];\n}\n"
  - "package p;\n\nmessage M {\n  optional bytes a = 1 [default = \"abc\"];\n}\n"
  why: Confluent's text loses something
- name: PROTOBUF default of bytes as Java writes it
  schema: syntax = "proto2"; package p; message M { optional bytes a = 1 [default = abc]; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional bytes a = 1 [default = abc];\n}\n"
  - "package p;\n\nmessage M {\n  optional bytes a = 1 [default = abc];\n}\n"
- name: PROTOBUF default of bytes with escapes
  schema: syntax = "proto2"; package p; message M { optional bytes a = 1 [default = "\000\377"]; }
  confluent:
  - 42201
  here:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional bytes a = 1 [default = \"\\000\\377\"];\n}\n"
  - "package p;\n\nmessage M {\n  optional bytes a = 1 [default = \"\\000\\377\"];\n}\n"
  why: more is accepted
- name: PROTOBUF exponent with a plus
  schema: syntax = "proto2"; package p; message M { optional double a = 1 [default = 1e+3]; }
  confluent:
  - 42201
  here:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional double a = 1 [default = 1e+3];\n}\n"
  - "package p;\n\nmessage M {\n  optional double a = 1 [default = 1000];\n}\n"
  why: more is accepted
- name: PROTOBUF default in proto3
  schema: syntax = "proto3"; package p; message M { int32 a = 1 [default = 1]; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 1 [default = 1];\n}\n"
- name: PROTOBUF group
  schema: syntax = "proto2"; package p; message M { repeated group G = 1 { optional int32 b = 3; optional int32 a = 2; } optional int32 c = 4; oneof o { group H = 5 {} int32 d = 6; } }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional int32 c = 4;\n\n  oneof o {\n    int32 d = 6;\n  \n    group H = 5 {}\n  }\n\n  repeated group G = 1 {\n    optional int32 b = 3;\n    optional int32 a = 2;\n  }\n}\n"
  - "package p;\n\nmessage M {\n  optional int32 c = 4;\n\n  oneof o {\n    int32 d = 6;\n  \n    group H = 5 {}\n  }\n\n  repeated group G = 1 {\n    optional int32 a = 2;\n    optional int32 b = 3;\n  }\n}\n"
- name: PROTOBUF extensions
  schema: syntax = "proto2"; package p; message M { extensions 200 to max, 100; extend M { optional int32 c = 202; } } extend M { optional int32 b = 201; } extend .p.M { optional M a = 200; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  extensions 200 to max, 100;\n\n  extend M {\n    optional int32 c = 202;\n  }\n}\n\nextend M {\n  optional int32 b = 201;\n}\nextend .p.M {\n  optional M a = 200;\n}\n"
  - "package p;\n\nmessage M {\n  extensions 100;\n  extensions 200 to max;\n\n  extend .p.M {\n    optional int32 c = 202;\n  }\n}\n\nextend .p.M {\n  optional .p.M a = 200;\n  optional int32 b = 201;\n}\n"
- name: PROTOBUF no syntax
  schema: message M { optional int32 a = 1; }
  confluent:
  - "\nmessage M {\n  optional int32 a = 1;\n}\n"
- name: PROTOBUF no message
  schema: 'syntax = "proto3"; package p; '
  confluent:
  - "syntax = \"proto3\";\npackage p;\n"
- name: PROTOBUF edition
  schema: edition = "2023"; message M { int32 a = 1 [features.field_presence = IMPLICIT]; }
  confluent:
  - 42201
  here:
  - "edition = \"2023\";\n\nmessage M {\n  int32 a = 1 [features.field_presence = IMPLICIT];\n}\n"
  why: more is accepted
- name: PROTOBUF comments
  schema: "/* a */ syntax = \"proto3\"; // b\nmessage M { /* c */ int32 a = 1; // d\n ;; }; "
  confluent:
  - "syntax = \"proto3\";\n\nmessage M {\n  int32 a = 1;\n}\n"
- name: PROTOBUF package behind a message
  schema: syntax = "proto3"; message M { M a = 1; } package p;
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  M a = 1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .p.M a = 1;\n}\n"
- name: PROTOBUF two enums with one value
  schema: syntax = "proto3"; package p; enum A { UNKNOWN = 0; } enum B { UNKNOWN = 0; } message M { A a = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  A a = 1;\n}\nenum A {\n  UNKNOWN = 0;\n}\nenum B {\n  UNKNOWN = 0;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .p.A a = 1;\n}\nenum A {\n  UNKNOWN = 0;\n}\nenum B {\n  UNKNOWN = 0;\n}\n"
- name: PROTOBUF enum without 0
  schema: syntax = "proto3"; package p; enum A { X = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nenum A {\n  X = 1;\n}\n"
- name: PROTOBUF empty enum and oneof
  schema: syntax = "proto3"; package p; enum A {} message M { oneof o {} }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  oneof o {}\n}\nenum A {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n}\nenum A {}\n"
  here:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  oneof o {}\n}\nenum A {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {}\nenum A {}\n"
  why: an empty oneof leaves no trace
- name: PROTOBUF alias without the option
  schema: syntax = "proto3"; package p; enum A { X = 0; Y = 0; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nenum A {\n  X = 0;\n  Y = 0;\n}\n"
- name: PROTOBUF number used twice
  schema: syntax = "proto3"; package p; message M { int32 a = 1; int32 b = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 1;\n  int32 b = 1;\n}\n"
- name: PROTOBUF name used twice
  schema: syntax = "proto3"; package p; message M { int32 a = 1; int32 a = 2; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 1;\n  int32 a = 2;\n}\n"
- name: PROTOBUF reserved number in use
  schema: syntax = "proto3"; package p; message M { reserved 1; int32 a = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved 1;\n\n  int32 a = 1;\n}\n"
- name: PROTOBUF numbers out of range
  schema: syntax = "proto3"; package p; message M { int32 a = 0; int32 b = 19000; int32 c = 0x7fffffff; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 0;\n  int32 b = 19000;\n  int32 c = 2147483647;\n}\n"
- name: PROTOBUF JSON names that collide
  schema: syntax = "proto3"; package p; message M { int32 a_b = 1; int32 aB = 2; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a_b = 1;\n  int32 aB = 2;\n}\n"
- name: PROTOBUF name with a hyphen
  schema: syntax = "proto3"; package a-b; message M-1 { int32 a-b = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage a-b;\n\nmessage M-1 {\n  int32 a-b = 1;\n}\n"
- name: PROTOBUF keywords as names
  schema: syntax = "proto3"; package p; message message { int32 option = 1; string map = 2; bool package = 3; } enum E { message = 0; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage message {\n  int32 option = 1;\n  string map = 2;\n  bool package = 3;\n}\nenum E {\n  message = 0;\n}\n"
- name: PROTOBUF map in a oneof
  schema: syntax = "proto3"; package p; message M { oneof o { map<string, int32> a = 1; } }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  oneof o {\n    map<string, int32> a = 1;\n  }\n}\n"
- name: PROTOBUF map with an undefined value
  schema: syntax = "proto3"; package p; message M { map<string, V> a = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, V> a = 1;\n}\n"
- name: PROTOBUF map with a float as key
  schema: syntax = "proto3"; package p; message M { map<float, int32> a = 1; }
  confluent:
  - 42201
- name: PROTOBUF repeated map
  schema: syntax = "proto3"; package p; message M { repeated map<string, int32> a = 1; }
  confluent:
  - 42201
- name: PROTOBUF undefined type
  schema: syntax = "proto3"; package p; message M { V a = 1; }
  confluent:
  - 42201
- name: PROTOBUF undefined type in a method
  schema: syntax = "proto3"; package p; service S { rpc A (V) returns (V); }
  confluent:
  - 42201
- name: PROTOBUF message defined twice
  schema: syntax = "proto3"; package p; message M {} message M {}
  confluent:
  - 42201
- name: PROTOBUF nested message defined twice
  schema: syntax = "proto3"; package p; message M { message N {} message N {} }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  message N {}\n  message N {}\n}\n"
- name: PROTOBUF required in proto3
  schema: syntax = "proto3"; package p; message M { required int32 a = 1; }
  confluent:
  - 42201
- name: PROTOBUF no label in proto2
  schema: syntax = "proto2"; package p; message M { int32 a = 1; }
  confluent:
  - 42201
- name: PROTOBUF missing semicolon
  schema: syntax = "proto3"; package p; message M { int32 a = 1 }
  confluent:
  - 42201
- name: PROTOBUF missing brace
  schema: syntax = "proto3"; package p; message M { int32 a = 1;
  confluent:
  - 42201
- name: PROTOBUF proto4
  schema: syntax = "proto4";
  confluent:
  - 42201
- name: PROTOBUF syntax that is not first
  schema: package p; syntax = "proto3";
  confluent:
  - 42201
- name: PROTOBUF label in a oneof
  schema: syntax = "proto3"; package p; message M { oneof o { optional int32 a = 1; } }
  confluent:
  - 42201
- name: PROTOBUF name that a nearer package hides
  schema: syntax = "proto3"; package a.b.a; message V {} message M { a.b.a.V v = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage a.b.a;\n\nmessage V {}\nmessage M {\n  a.b.a.V v = 1;\n}\n"
  - "syntax = \"proto3\";\npackage a.b.a;\n\nmessage V {}\nmessage M {\n  .a.b.a.V v = 1;\n}\n"
- name: PROTOBUF octal number
  schema: syntax = "proto3"; package p; message M { int32 a = 010; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 10;\n}\n"
  here:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 8;\n}\n"
  why: Confluent's text loses something
- name: PROTOBUF name in parentheses
  schema: syntax = "proto3"; package p; message (M) { int32 (a) = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 1;\n}\n"
- name: PROTOBUF reserved outside a message
  schema: syntax = "proto3"; package p; reserved 1; service S { reserved 2; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nservice S {}\n"
- name: PROTOBUF option in an extend
  schema: syntax = "proto2"; package p; message M { extensions 1; } extend M { option a = 1; optional int32 b = 1; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  extensions 1;\n}\n\nextend M {\n  optional int32 b = 1;\n}\n"
  - "package p;\n\nmessage M {\n  extensions 1;\n}\n\nextend .p.M {\n  optional int32 b = 1;\n}\n"
- name: PROTOBUF two packages
  schema: syntax = "proto3"; package p; package q; message M {}
  confluent:
  - "syntax = \"proto3\";\npackage q;\n\nmessage M {}\n"
- name: PROTOBUF string over two lines
  schema: "syntax = \"proto3\"; package p; option java_package = \"a\nb\";"
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption java_package = \"a\\nb\";\n"
- name: PROTOBUF unknown escape
  schema: syntax = "proto3"; package p; option java_package = "a\d\.";
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption java_package = \"ad.\";\n"
- name: PROTOBUF map of maps
  schema: syntax = "proto3"; package p; message M { map<string, map<string, int32>> a = 1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, map<string, int32>> a = 1;\n}\n"
- name: PROTOBUF enum as key
  schema: syntax = "proto3"; package p; enum E { A = 0; } message M { map<E, int32> a = 1; }
  confluent:
  - 42201
- name: PROTOBUF list with a comma at its end
  schema: 'syntax = "proto3"; package p; option (a) = { b: [1, 2,], c: {}; };'
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption (a) = {\n  b: [\n    1,\n    2\n  ],\n  c: {\n  }\n};\n"
- name: PROTOBUF option with an extension in it
  schema: 'syntax = "proto3"; package p; option (a).(b.c).d = 1; option (e) = { [f.g]: 1 [f.h] { i: 2 } };'
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption (a).(b.c).d = 1;\noption (e) = {\n  [f.g]: 1,\n  [f.h]: {\n    i: 2\n  }\n};\n"
- name: PROTOBUF option set twice
  schema: syntax = "proto3"; package p; option java_package = "a"; option java_package = "b";
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption java_package = \"a\";\noption java_package = \"b\";\n"
- name: PROTOBUF option of the wrong type
  schema: syntax = "proto3"; package p; option java_package = 5; message M { int32 a = 1 [deprecated = "yes", packed = true]; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption java_package = 5;\n\nmessage M {\n  int32 a = 1 [\n    deprecated = \"yes\",\n    packed = true\n  ];\n}\n"
- name: PROTOBUF extensions in proto3
  schema: syntax = "proto3"; package p; message M { extensions 5 to 9; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  extensions 5 to 9;\n}\n"
- name: PROTOBUF extend of an undefined message
  schema: syntax = "proto2"; package p; extend V { optional int32 a = 1; }
  confluent:
  - 42201
- name: PROTOBUF group in proto3
  schema: syntax = "proto3"; package p; message M { group G = 1 { int32 a = 2; } }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  group G = 1 {\n    int32 a = 2;\n  }\n}\n"
- name: PROTOBUF map entry without a value
  schema: syntax = "proto3"; package p; message M { message E { option map_entry = true; string key = 1; } }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  message E {\n    option map_entry = true;\n  \n    string key = 1;\n  }\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {}\n"
  here:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  message E {\n    option map_entry = true;\n  \n    string key = 1;\n  }\n}\n"
  why: it is no entry of a map
- name: PROTOBUF negative number
  schema: syntax = "proto3"; package p; message M { int32 a = -1; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = -1;\n}\n"
- name: PROTOBUF type with a leading dot and no package
  schema: syntax = "proto3"; message M { .M a = 1; }
  confluent:
  - "syntax = \"proto3\";\n\nmessage M {\n  .M a = 1;\n}\n"
- name: PROTOBUF semicolon in a oneof
  schema: syntax = "proto3"; package p; message M { oneof o { int32 a = 1;; }; }
  confluent:
  - 42201
  here:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  oneof o {\n    int32 a = 1;\n  }\n}\n"
  why: more is accepted
- name: PROTOBUF single quotes
  schema: syntax = 'proto3'; import 'a.proto'; message M { reserved 'a'; }
  confluent:
  - "syntax = \"proto3\";\n\nimport \"a.proto\";\n\nmessage M {\n  reserved \"a\";\n}\n"
- name: PROTOBUF reserved names and numbers together
  schema: syntax = "proto3"; package p; message M { reserved 1, "a", 3 to 2; }
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved 1, \"a\", 3 to 2;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved 1;\n  reserved 3 to 2;\n  reserved \"a\";\n}\n"
- name: PROTOBUF default of another type
  schema: syntax = "proto2"; package p; message M { optional int32 a = 1 [default = "5"]; optional string b = 2 [default = x]; optional M c = 3 [default = 1]; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  optional int32 a = 1 [default = 5];\n  optional string b = 2 [default = \"x\"];\n  optional M c = 3 [default = 1];\n}\n"
  - "package p;\n\nmessage M {\n  optional int32 a = 1 [default = 5];\n  optional string b = 2 [default = \"x\"];\n  optional .p.M c = 3 [default = 1];\n}\n"
- name: PROTOBUF extension range with options
  schema: syntax = "proto2"; package p; message M { extensions 5, 7 to 9 [verification = UNVERIFIED]; }
  confluent:
  - "syntax = \"proto2\";\npackage p;\n\nmessage M {\n  extensions 5, 7 to 9 [verification = UNVERIFIED];\n}\n"
  - "package p;\n\nmessage M {\n  extensions 5 [verification = UNVERIFIED];\n  extensions 7 to 9 [verification = UNVERIFIED];\n}\n"
- name: 'PROTOBUF descriptor: field after a oneof'
  schema: CgdzLnByb3RvEgFwIjgKAU0SCQoBYRgDIAEoBRILCgFjGAUgASgJSAASCwoBYhgEIAEoCUgAEgkKAWQYASABKAVCAwoBb2IGcHJvdG8z
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 3;\n  int32 d = 1;\n\n  oneof o {\n    string c = 5;\n    string b = 4;\n  }\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 d = 1;\n  int32 a = 3;\n\n  oneof o {\n    string b = 4;\n    string c = 5;\n  }\n}\n"
- name: 'PROTOBUF descriptor: map'
  schema: CgdzLnByb3RvEgFwIo0BCgFNEhYKAWIYAiADKAsyCy5wLk0uQkVudHJ5EhYKAWEYASADKAsyCy5wLk0uQUVudHJ5Gi4KBkJFbnRyeRILCgNrZXkYASABKAkSEwoFdmFsdWUYAiABKAsyBC5wLlY6AjgBGigKBkFFbnRyeRILCgNrZXkYASABKAUSDQoFdmFsdWUYAiABKAk6AjgBIgMKAVZiBnByb3RvMw==
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated .p.M.BEntry b = 2;\n  repeated .p.M.AEntry a = 1;\n\n  message BEntry {\n    option map_entry = true;\n  \n    string key = 1;\n    .p.V value = 2;\n  }\n  message AEntry {\n    option map_entry = true;\n  \n    int32 key = 1;\n    string value = 2;\n  }\n}\nmessage V {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<int32, string> a = 1;\n  map<string, .p.V> b = 2;\n}\nmessage V {}\n"
- name: 'PROTOBUF descriptor: message before a map'
  schema: CgdzLnByb3RvEgFwIlIKAU0SFgoBYRgBIAMoCzILLnAuTS5BRW50cnkaAwoBVhowCgZBRW50cnkSCwoDa2V5GAEgASgJEhUKBXZhbHVlGAIgASgLMgYucC5NLlY6AjgBYgZwcm90bzM=
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated .p.M.AEntry a = 1;\n\n  message V {}\n  message AEntry {\n    option map_entry = true;\n  \n    string key = 1;\n    .p.M.V value = 2;\n  }\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, .p.M.V> a = 1;\n\n  message V {}\n}\n"
- name: 'PROTOBUF descriptor: enum before a message'
  schema: CgdzLnByb3RvEgFwIksKAU0SEQoBbhgBIAEoCzIGLnAuTS5OEg8KAWUYAiABKA4yBC5wLkUaFgoBThIRCgFmGAEgASgOMgYucC5NLkYiCgoBRhIFCgFYEAAqGAoBRRIFCgFBEAASBQoBQxACEgUKAUIQAWIGcHJvdG8z
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .p.M.N n = 1;\n  .p.E e = 2;\n\n  message N {\n    .p.M.F f = 1;\n  }\n  enum F {\n    X = 0;\n  }\n}\nenum E {\n  A = 0;\n  C = 2;\n  B = 1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  .p.M.N n = 1;\n  .p.E e = 2;\n\n  message N {\n    .p.M.F f = 1;\n  }\n  enum F {\n    X = 0;\n  }\n}\nenum E {\n  A = 0;\n  B = 1;\n  C = 2;\n}\n"
- name: 'PROTOBUF descriptor: file options'
  schema: CgdzLnByb3RvEgFwIgMKAU1CDgoBeEgBUAFaBWEvYjtjYgZwcm90bzM=
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\noption java_package = \"x\";\noption java_multiple_files = true;\noption optimize_for = SPEED;\noption go_package = \"a/b;c\";\n\nmessage M {}\n"
  - "syntax = \"proto3\";\npackage p;\n\noption go_package = \"a/b;c\";\noption java_multiple_files = true;\noption java_package = \"x\";\noption optimize_for = SPEED;\n\nmessage M {}\n"
- name: 'PROTOBUF descriptor: field options'
  schema: CgdzLnByb3RvEgFwIigKAU0SEgoBYRgBIAMoBUIEEAAYAVIBYhIPCgNiX2MYAiABKANCAjABYgZwcm90bzM=
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated int32 a = 1 [\n    packed = false,\n    deprecated = true,\n    json_name = \"b\"\n  ];\n  int64 b_c = 2 [jstype = JS_STRING];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated int32 a = 1 [\n    deprecated = true,\n    json_name = \"b\",\n    packed = false\n  ];\n  int64 b_c = 2 [jstype = JS_STRING];\n}\n"
- name: 'PROTOBUF descriptor: custom options'
  schema: CgdzLnByb3RvEgFwGiBnb29nbGUvcHJvdG9idWYvZGVzY3JpcHRvci5wcm90byJECgRSdWxlEgsKA21pbhgBIAEoBRILCgNtYXgYAiABKAUSCgoCaW4YAyADKAkSFgoFaW5uZXIYBCABKAsyBy5wLlJ1bGUiZgoBTRIZCgFhGAEgASgFQg7CuAIECAEQAsq4AgIQAhIbCgFiGAIgASgFQhDCuAIMCAEaAWIaAWEiAhADEhUKAWMYAyABKAVCCsK4AgYiBAgBEAISEgoBZBgEIAEoBUIHwrgCAxoBeDo1CgRydWxlEh0uZ29vZ2xlLnByb3RvYnVmLkZpZWxkT3B0aW9ucxiIJyABKAsyBy5wLlJ1bGU6LQoFbWFya3MSHS5nb29nbGUucHJvdG9idWYuRmllbGRPcHRpb25zGIknIAMoBWIGcHJvdG8z
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/descriptor.proto\";\n\nmessage Rule {\n  int32 min = 1;\n  int32 max = 2;\n  repeated string in = 3;\n  .p.Rule inner = 4;\n}\nmessage M {\n  int32 a = 1;\n  int32 b = 2;\n  int32 c = 3;\n  int32 d = 4;\n}\n\nextend .google.protobuf.FieldOptions {\n  .p.Rule rule = 5000;\n  repeated int32 marks = 5001;\n}\n"
- name: 'PROTOBUF descriptor: tags'
  schema: CgdzLnByb3RvEgFwGhRjb25mbHVlbnQvbWV0YS5wcm90byJJCgFNEhYKAWEYASABKAlCC4JECBoDUElJGgFYEiQKAWIYAiABKAxCGYJEFgoEaXQncxIOCglwcmVjaXNpb24SATg6BoJEAwoBZGIGcHJvdG8z
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/meta.proto\";\n\nmessage M {\n  option (confluent.message_meta) = {\n    doc: \"d\"\n  };\n\n  string a = 1 [(confluent.field_meta) = {\n    tags: [\n      \"PII\",\n      \"X\"\n    ]\n  }];\n  bytes b = 2 [(confluent.field_meta) = {\n    doc: \"it\\'s\",\n    params: [\n      {\n        value: \"8\",\n        key: \"precision\"\n      }\n    ]\n  }];\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/meta.proto\";\n\nmessage M {\n  option (confluent.message_meta) = {\n    doc: \"d\"\n  };\n\n  string a = 1 [(confluent.field_meta) = {\n    tags: [\n      \"PII\",\n      \"X\"\n    ]\n  }];\n  bytes b = 2 [(confluent.field_meta) = {\n    doc: \"it\\'s\",\n    params: {\n      key: \"precision\",\n      value: \"8\"\n    }\n  }];\n}\n"
- name: 'PROTOBUF descriptor: well-known types'
  schema: CgdzLnByb3RvEgFwGhdnb29nbGUvdHlwZS9tb25leS5wcm90bxofZ29vZ2xlL3Byb3RvYnVmL3RpbWVzdGFtcC5wcm90bxocY29uZmx1ZW50L3R5cGUvZGVjaW1hbC5wcm90byJtCgFNEiUKAWEYASABKAsyGi5nb29nbGUucHJvdG9idWYuVGltZXN0YW1wEh0KAWIYAiABKAsyEi5nb29nbGUudHlwZS5Nb25leRIiCgFjGAMgASgLMhcuY29uZmx1ZW50LnR5cGUuRGVjaW1hbGIGcHJvdG8z
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nimport \"google/type/money.proto\";\nimport \"google/protobuf/timestamp.proto\";\nimport \"confluent/type/decimal.proto\";\n\nmessage M {\n  .google.protobuf.Timestamp a = 1;\n  .google.type.Money b = 2;\n  .confluent.type.Decimal c = 3;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nimport \"confluent/type/decimal.proto\";\nimport \"google/protobuf/timestamp.proto\";\nimport \"google/type/money.proto\";\n\nmessage M {\n  .google.protobuf.Timestamp a = 1;\n  .google.type.Money b = 2;\n  .confluent.type.Decimal c = 3;\n}\n"
- name: 'PROTOBUF descriptor: reserved'
  schema: CgdzLnByb3RvEgFwIioKAU0SCQoBYxgBIAEoBUoICAkQgICAgAJKBAgEEAVKBAgCEANSAWJSAWEqPQoBRRIFCgFBEAASBQoBQxABEgkKAUIQARoCCAESDgoBRBD///////////8BGgIQASIICAUQ/////wcqAVpiBnByb3RvMw==
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved 9 to max;\n  reserved 4;\n  reserved 2;\n  reserved \"b\";\n  reserved \"a\";\n\n  int32 c = 1;\n}\nenum E {\n  reserved 5 to max;\n  reserved \"Z\";\n  option allow_alias = true;\n  A = 0;\n  C = 1;\n  B = 1 [deprecated = true];\n  D = -1;\n}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  reserved 2;\n  reserved 4;\n  reserved 9 to max;\n  reserved \"a\";\n  reserved \"b\";\n\n  int32 c = 1;\n}\nenum E {\n  reserved 5 to max;\n  reserved \"Z\";\n  option allow_alias = true;\n  D = -1;\n  A = 0;\n  B = 1 [deprecated = true];\n  C = 1;\n}\n"
- name: 'PROTOBUF descriptor: service'
  schema: CgdzLnByb3RvEgFwIgMKAU0yNQoBUxITCgFBEgQucC5NGgQucC5NIgAwARIWCgFCEgQucC5NGgQucC5NIgOQAgIoARoDiAIBYgZwcm90bzM=
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {}\n\nservice S {\n  option deprecated = true;\n\n  rpc A (.p.M) returns (stream .p.M);\n  rpc B (stream .p.M) returns (.p.M) {\n    option idempotency_level = IDEMPOTENT;\n  };\n}\n"
- name: 'PROTOBUF descriptor: defaults'
  schema: CgdzLnByb3RvEgFwInsKAU0SEAoBYRgBIAEoCToFw6kKIngSDgoBYhgCIAIoBToDLTE2Eg4KAWMYAyABKAE6AzEuNRISCgFkGAQgASgOMgQucC5FOgFCEg8KAWUYBSABKAg6BHRydWUSDgoBZhgGIAEoAjoDaW5mEg8KAWcYByABKAE6BDEwMDAqCgoBRRIFCgFCEAE=
  confluent:
  - "package p;\n\nmessage M {\n  optional string a = 1 [default = \"é\\n\\\"x\"];\n  required int32 b = 2 [default = -16];\n  optional double c = 3 [default = 1.5];\n  optional .p.E d = 4 [default = B];\n  optional bool e = 5 [default = true];\n  optional float f = 6 [default = inf];\n  optional double g = 7 [default = 1000];\n}\nenum E {\n  B = 1;\n}\n"
- name: 'PROTOBUF descriptor: group'
  schema: CgdzLnByb3RvEgFwImgKAU0SEQoBZxgBIAMoCjIGLnAuTS5HEgkKAWMYBCABKAUSEwoBaBgFIAEoCjIGLnAuTS5ISAASCwoBZBgGIAEoBUgAGhkKAUcSCQoBYhgDIAEoBRIJCgFhGAIgASgFGgMKAUhCAwoBbw==
  confluent:
  - "package p;\n\nmessage M {\n  repeated .p.M.G g = 1;\n  optional int32 c = 4;\n\n  oneof o {\n    .p.M.H h = 5;\n    int32 d = 6;\n  }\n\n  message G {\n    optional int32 b = 3;\n    optional int32 a = 2;\n  }\n  message H {}\n}\n"
  - "package p;\n\nmessage M {\n  repeated .p.M.G g = 1;\n  optional int32 c = 4;\n\n  oneof o {\n    .p.M.H h = 5;\n    int32 d = 6;\n  }\n\n  message G {\n    optional int32 a = 2;\n    optional int32 b = 3;\n  }\n  message H {}\n}\n"
  here:
  - "package p;\n\nmessage M {\n  optional int32 c = 4;\n\n  oneof o {\n    int32 d = 6;\n  \n    group H = 5 {}\n  }\n\n  repeated group G = 1 {\n    optional int32 b = 3;\n    optional int32 a = 2;\n  }\n}\n"
  - "package p;\n\nmessage M {\n  optional int32 c = 4;\n\n  oneof o {\n    int32 d = 6;\n  \n    group H = 5 {}\n  }\n\n  repeated group G = 1 {\n    optional int32 a = 2;\n    optional int32 b = 3;\n  }\n}\n"
  why: Confluent's text loses something
- name: 'PROTOBUF descriptor: extensions'
  schema: CgdzLnByb3RvEgFwIiYKAU0qCQjIARCAgICAAioECGQQZTIQCgFjEgQucC5NGMoBIAEoBToQCgFiEgQucC5NGMkBIAEoBToWCgFhEgQucC5NGMgBIAEoCzIELnAuTQ==
  confluent:
  - "package p;\n\nmessage M {\n  extensions 200 to max;\n  extensions 100;\n\n  extend .p.M {\n    optional int32 c = 202;\n  }\n}\n\nextend .p.M {\n  optional int32 b = 201;\n  optional .p.M a = 200;\n}\n"
  - "package p;\n\nmessage M {\n  extensions 100;\n  extensions 200 to max;\n\n  extend .p.M {\n    optional int32 c = 202;\n  }\n}\n\nextend .p.M {\n  optional .p.M a = 200;\n  optional int32 b = 201;\n}\n"
- name: 'PROTOBUF descriptor: no syntax'
  schema: CgdzLnByb3RvIg4KAU0SCQoBYRgBIAEoBQ==
  confluent:
  - "\nmessage M {\n  optional int32 a = 1;\n}\n"
- name: 'PROTOBUF descriptor: optional'
  schema: CgdzLnByb3RvEgFwIisKAU0SDgoBYRgBIAEoBUgBiAEBEgsKAWIYAiABKAVIAEIDCgFvQgQKAl9hYgZwcm90bzM=
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  optional int32 a = 1;\n\n  oneof o {\n    int32 b = 2;\n  }\n}\n"
- name: PROTOBUF descriptor with all JSON names
  schema: CgdzLnByb3RvEgFwIqsBCgFNEhkKAWIYAiADKAsyCy5wLk0uQkVudHJ5UgFiEhkKAWEYASADKAsyCy5wLk0uQUVudHJ5UgFhGjoKBkJFbnRyeRIQCgNrZXkYASABKAlSA2tleRIaCgV2YWx1ZRgCIAEoCzIELnAuVlIFdmFsdWU6AjgBGjQKBkFFbnRyeRIQCgNrZXkYASABKAVSA2tleRIUCgV2YWx1ZRgCIAEoCVIFdmFsdWU6AjgBIgMKAVZiBnByb3RvMw==
  confluent:
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated .p.M.BEntry b = 2 [json_name = \"b\"];\n  repeated .p.M.AEntry a = 1 [json_name = \"a\"];\n\n  message BEntry {\n    option map_entry = true;\n  \n    string key = 1 [json_name = \"key\"];\n    .p.V value = 2 [json_name = \"value\"];\n  }\n  message AEntry {\n    option map_entry = true;\n  \n    int32 key = 1 [json_name = \"key\"];\n    string value = 2 [json_name = \"value\"];\n  }\n}\nmessage V {}\n"
  - "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<int32, string> a = 1 [json_name = \"a\"];\n  map<string, .p.V> b = 2 [json_name = \"b\"];\n}\nmessage V {}\n"
- name: JSON empty required in draft 4
  schema: '{"$schema": "http://json-schema.org/draft-04/schema#", "type": "object", "required": []}'
  confluent:
  - '{"$schema":"http://json-schema.org/draft-04/schema#","type":"object","required":[]}'
  - '{"$schema":"http://json-schema.org/draft-04/schema#","required":[],"type":"object"}'
- name: JSON one example
  schema: '{"$schema": "http://json-schema.org/draft-07/schema#", "type": "string", "examples": "Ada"}'
  confluent:
  - '{"$schema":"http://json-schema.org/draft-07/schema#","type":"string","examples":"Ada"}'
  - '{"$schema":"http://json-schema.org/draft-07/schema#","examples":"Ada","type":"string"}'
- name: JSON id with a pointer
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "properties": {"a": {"$id": "#/properties/a", "type": "string"}}}'
  confluent:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","properties":{"a":{"$id":"#/properties/a","type":"string"}}}'
- name: JSON repeated names
  schema: '{"type": ["string", "string"], "required": ["a", "a"], "enum": ["x", "x"]}'
  confluent:
  - '{"type":["string","string"],"required":["a","a"],"enum":["x","x"]}'
  - '{"enum":["x","x"],"required":["a","a"],"type":["string","string"]}'
- name: JSON empty lists
  schema: '{"enum": [], "allOf": []}'
  confluent:
  - '{"enum":[],"allOf":[]}'
  - '{"allOf":[],"enum":[]}'
- name: JSON required as in draft 3
  schema: '{"type": "object", "properties": {"a": {"type": "string", "required": true}}}'
  confluent:
  - 42201
- name: JSON required as in draft 3 on an object
  schema: '{"type": "object", "required": true}'
  confluent:
  - 42201
- name: JSON unknown type
  schema: '{"type": "text"}'
  confluent:
  - 42201
- name: JSON unknown type in 2020-12
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "type": "text"}'
  confluent:
  - 42201
- name: JSON negative length
  schema: '{"type": "string", "minLength": -1}'
  confluent:
  - '{"type":"string","minLength":-1}'
  - '{"minLength":-1,"type":"string"}'
- name: JSON length in a string
  schema: '{"type": "string", "maxLength": "3"}'
  confluent:
  - 42201
- name: JSON keyword of another type
  schema: '{"type": "string", "properties": 5, "items": "x"}'
  confluent:
  - 42201
- name: JSON unused definition that is no schema
  schema: '{"definitions": {"a": 5, "b": {"type": "text"}}}'
  confluent:
  - '{"definitions":{"a":5,"b":{"type":"text"}}}'
- name: JSON property that is no schema
  schema: '{"properties": {"a": "string"}}'
  confluent:
  - 42201
- name: JSON description that is no string
  schema: '{"description": 5}'
  confluent:
  - 42201
- name: JSON unknown draft
  schema: '{"$schema": "urn:other", "type": "string"}'
  confluent:
  - '{"$schema":"urn:other","type":"string"}'
- name: JSON draft that is a number
  schema: '{"$schema": 7}'
  confluent:
  - 42201
- name: JSON exclusive limit of draft 4 in draft 7
  schema: '{"type": "number", "minimum": 1, "exclusiveMinimum": true}'
  confluent:
  - 42201
- name: JSON exclusive limit of draft 7 in draft 4
  schema: '{"$schema": "http://json-schema.org/draft-04/schema#", "type": "number", "exclusiveMinimum": 1}'
  confluent:
  - 42201
- name: JSON exclusive limit without a limit
  schema: '{"$schema": "http://json-schema.org/draft-04/schema#", "type": "number", "exclusiveMinimum": true}'
  confluent:
  - '{"$schema":"http://json-schema.org/draft-04/schema#","type":"number","exclusiveMinimum":true}'
  - '{"$schema":"http://json-schema.org/draft-04/schema#","exclusiveMinimum":true,"type":"number"}'
- name: JSON multiple of 0
  schema: '{"type": "number", "multipleOf": 0}'
  confluent:
  - 42201
- name: JSON list of items in 2020-12
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "type": "array", "items": [{"type": "string"}]}'
  confluent:
  - 42201
- name: JSON boolean schema in draft 4
  schema: '{"$schema": "http://json-schema.org/draft-04/schema#", "properties": {"a": true}}'
  confluent:
  - '{"$schema":"http://json-schema.org/draft-04/schema#","properties":{"a":true}}'
- name: JSON pattern that is invalid
  schema: '{"type": "string", "pattern": "("}'
  confluent:
  - 42201
  here:
  - '{"type":"string","pattern":"("}'
  - '{"pattern":"(","type":"string"}'
  why: more is accepted
- name: JSON keywords beside a reference
  schema: '{"definitions": {"a": {}}, "properties": {"a": {"$ref": "#/definitions/a", "type": "text"}}}'
  confluent:
  - '{"definitions":{"a":{}},"properties":{"a":{"$ref":"#/definitions/a","type":"text"}}}'
- name: JSON reference to itself
  schema: '{"$ref": "#"}'
  confluent:
  - '{"$ref":"#"}'
- name: JSON references in a circle
  schema: '{"definitions": {"a": {"$ref": "#/definitions/b"}, "b": {"$ref": "#/definitions/a"}}, "properties": {"x": {"$ref": "#/definitions/a"}}}'
  confluent:
  - '{"definitions":{"a":{"$ref":"#/definitions/b"},"b":{"$ref":"#/definitions/a"}},"properties":{"x":{"$ref":"#/definitions/a"}}}'
- name: JSON reference to nothing
  schema: '{"properties": {"a": {"$ref": "#/definitions/a"}}}'
  confluent:
  - 42201
- name: JSON reference to nothing in an ignored keyword
  schema: '{"type": "string", "properties": {"a": {"$ref": "#/definitions/a"}}}'
  confluent:
  - 42201
- name: JSON property named $ref
  schema: '{"properties": {"$ref": {"type": "string"}, "$id": {"type": "string"}}}'
  confluent:
  - '{"properties":{"$ref":{"type":"string"},"$id":{"type":"string"}}}'
  - '{"properties":{"$id":{"type":"string"},"$ref":{"type":"string"}}}'
- name: JSON $defs for definitions
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "definitions": {"a": {}}, "properties": {"a": {"$ref": "#/$defs/a"}}}'
  confluent:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","definitions":{"a":{}},"properties":{"a":{"$ref":"#/$defs/a"}}}'
- name: JSON used definition that is invalid
  schema: '{"definitions": {"b": {"type": "text"}}, "items": {"$ref": "#/definitions/b"}}'
  confluent:
  - 42201
- name: JSON anchor that is no name
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "$anchor": "1 x"}'
  confluent:
  - 42201
  here:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","$anchor":"1 x"}'
  - '{"$anchor":"1 x","$schema":"https://json-schema.org/draft/2020-12/schema"}'
  why: more is accepted
- name: JSON id with a space
  schema: '{"$id": "my schema"}'
  confluent:
  - 42201
  here:
  - '{"$id":"my schema"}'
  why: more is accepted
- name: JSON id in draft 4 that is a number
  schema: '{"$schema": "http://json-schema.org/draft-04/schema#", "id": 5}'
  confluent:
  - 42201
- name: JSON numbers
  schema: '{"type":"number","minimum":1.10,"maximum":1e3,"default":-0.0,"x":1E-7,"y":0.0000001}'
  confluent:
  - '{"type":"number","minimum":1.10,"maximum":1E+3,"default":0.0,"x":1E-7,"y":1E-7}'
  - '{"default":0.0,"maximum":1E+3,"minimum":1.10,"type":"number","x":1E-7,"y":1E-7}'
  here:
  - '{"type":"number","minimum":1.10,"maximum":1E+3,"default":-0.0,"x":1E-7,"y":1E-7}'
  - '{"default":-0.0,"maximum":1E+3,"minimum":1.10,"type":"number","x":1E-7,"y":1E-7}'
  why: the number is kept
- name: JSON NaN
  schema: '{"type":"number","default":NaN}'
  confluent:
  - '{"type":"number","default":"NaN"}'
  - '{"default":"NaN","type":"number"}'
  here:
  - '{"type":"number","default":NaN}'
  - '{"default":NaN,"type":"number"}'
  why: the number is kept
- name: JSON text behind the schema
  schema: '{"type":"string"} x'
  confluent:
  - '{"type":"string"}'
- name: JSON comment
  schema: '{/* a */"type":"string"}'
  confluent:
  - 42201
- name: JSON repeated key
  schema: '{"type":"string","b":1,"type":"number"}'
  confluent:
  - '{"type":"number","b":1}'
  - '{"b":1,"type":"number"}'
- name: JSON true
  schema: 'true'
  confluent:
  - 'true'
- name: JSON list
  schema: '[]'
  confluent:
  - 42201
- name: JSON string
  schema: '"string"'
  confluent:
  - 42201
- name: JSON key order
  schema: '{"type": "object", "properties": {"b": {}, "a": {"title": "é\u001f"}}}'
  confluent:
  - '{"type":"object","properties":{"b":{},"a":{"title":"é\u001F"}}}'
  - '{"properties":{"a":{"title":"é\u001F"},"b":{}},"type":"object"}'
- name: JSON id in $defs of draft 7
  schema: '{"$defs": {"a": {"$id": "urn:a"}}, "properties": {"x": {"$ref": "urn:a"}}}'
  confluent:
  - '{"$defs":{"a":{"$id":"urn:a"}},"properties":{"x":{"$ref":"urn:a"}}}'
- name: JSON id in an unknown keyword
  schema: '{"parts": {"a": {"$id": "#a"}}, "properties": {"x": {"$ref": "#a"}}}'
  confluent:
  - '{"parts":{"a":{"$id":"#a"}},"properties":{"x":{"$ref":"#a"}}}'
- name: JSON id as anchor in 2020-12
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "$defs": {"a": {"$id": "#a"}}, "properties": {"x": {"$ref": "#a"}}}'
  confluent:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","$defs":{"a":{"$id":"#a"}},"properties":{"x":{"$ref":"#a"}}}'
  - '{"$defs":{"a":{"$id":"#a"}},"$schema":"https://json-schema.org/draft/2020-12/schema","properties":{"x":{"$ref":"#a"}}}'
- name: JSON anchor in draft 7
  schema: '{"definitions": {"a": {"$anchor": "a"}}, "properties": {"x": {"$ref": "#a"}}}'
  confluent:
  - '{"definitions":{"a":{"$anchor":"a"}},"properties":{"x":{"$ref":"#a"}}}'
- name: JSON id of draft 4 in draft 7
  schema: '{"definitions": {"a": {"id": "#a"}}, "properties": {"x": {"$ref": "#a"}}}'
  confluent:
  - '{"definitions":{"a":{"id":"#a"}},"properties":{"x":{"$ref":"#a"}}}'
- name: JSON id that looks like a pointer
  schema: '{"definitions": {"a": {"$id": "#/other/a"}}, "properties": {"x": {"$ref": "#/other/a"}}}'
  confluent:
  - '{"definitions":{"a":{"$id":"#/other/a"}},"properties":{"x":{"$ref":"#/other/a"}}}'
- name: JSON pointer without a slash
  schema: '{"definitions": {"a": {}}, "properties": {"x": {"$ref": "#definitions/a"}}}'
  confluent:
  - 42201
- name: JSON pointer with a space
  schema: '{"definitions": {"a b": {}}, "properties": {"x": {"$ref": "#/definitions/a b"}}}'
  confluent:
  - 42201
  here:
  - '{"definitions":{"a b":{}},"properties":{"x":{"$ref":"#/definitions/a b"}}}'
  why: more is accepted
- name: JSON pointer with brackets
  schema: '{"definitions": {"L«a»[b]": {}}, "properties": {"x": {"$ref": "#/definitions/L«a»[b]"}}}'
  confluent:
  - '{"definitions":{"L«a»[b]":{}},"properties":{"x":{"$ref":"#/definitions/L«a»[b]"}}}'
- name: JSON pointer with a plus
  schema: '{"definitions": {"a b": {}}, "properties": {"x": {"$ref": "#/definitions/a+b"}}}'
  confluent:
  - '{"definitions":{"a b":{}},"properties":{"x":{"$ref":"#/definitions/a+b"}}}'
- name: JSON pointer with a slash at its end
  schema: '{"definitions": {"a": {}}, "properties": {"x": {"$ref": "#/definitions/a/"}}}'
  confluent:
  - '{"definitions":{"a":{}},"properties":{"x":{"$ref":"#/definitions/a/"}}}'
- name: JSON pointer that is a slash
  schema: '{"properties": {"x": {"$ref": "#/"}}}'
  confluent:
  - '{"properties":{"x":{"$ref":"#/"}}}'
- name: JSON empty reference
  schema: '{"properties": {"x": {"$ref": ""}}}'
  confluent:
  - 42201
  here:
  - '{"properties":{"x":{"$ref":""}}}'
  why: more is accepted
- name: JSON definitions for $defs
  schema: '{"$defs": {"a": {}}, "properties": {"x": {"$ref": "#/definitions/a"}}}'
  confluent:
  - 42201
- name: JSON name as id
  schema: '{"definitions": {"a": {"$id": "A"}}, "properties": {"x": {"$ref": "A"}}}'
  confluent:
  - '{"definitions":{"a":{"$id":"A"}},"properties":{"x":{"$ref":"A"}}}'
- name: JSON name as id in 2020-12
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "definitions": {"a": {"$id": "A"}}, "properties": {"x": {"$ref": "A"}}}'
  confluent:
  - 42201
  here:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","definitions":{"a":{"$id":"A"}},"properties":{"x":{"$ref":"A"}}}'
  why: more is accepted
- name: JSON root id with a fragment
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "urn:a#", "$defs": {"a": {}}, "properties": {"x": {"$ref": "#/$defs/a"}}}'
  confluent:
  - 42201
  here:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"urn:a#","$defs":{"a":{}},"properties":{"x":{"$ref":"#/$defs/a"}}}'
  - '{"$defs":{"a":{}},"$id":"urn:a#","$schema":"https://json-schema.org/draft/2020-12/schema","properties":{"x":{"$ref":"#/$defs/a"}}}'
  why: more is accepted
- name: JSON ids with pointers and a reference
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "#/", "$defs": {"a": {"$id": "#/$defs/a"}}, "properties": {"x": {"$id": "#/properties/x", "$ref": "#/$defs/a"}}}'
  confluent:
  - 42201
  here:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"#/","$defs":{"a":{"$id":"#/$defs/a"}},"properties":{"x":{"$id":"#/properties/x","$ref":"#/$defs/a"}}}'
  - '{"$defs":{"a":{"$id":"#/$defs/a"}},"$id":"#/","$schema":"https://json-schema.org/draft/2020-12/schema","properties":{"x":{"$id":"#/properties/x","$ref":"#/$defs/a"}}}'
  why: more is accepted
- name: JSON empty id
  schema: '{"$id": "", "properties": {"a": {"$id": ""}}}'
  confluent:
  - '{"$id":"","properties":{"a":{"$id":""}}}'
- name: JSON id used twice
  schema: '{"properties": {"a": {"$id": "urn:a"}, "b": {"$id": "urn:a"}}}'
  confluent:
  - '{"properties":{"a":{"$id":"urn:a"},"b":{"$id":"urn:a"}}}'
- name: JSON latest draft with a boolean limit
  schema: '{"$schema": "http://json-schema.org/schema#", "type": "number", "minimum": 1, "exclusiveMinimum": true}'
  confluent:
  - '{"$schema":"http://json-schema.org/schema#","type":"number","minimum":1,"exclusiveMinimum":true}'
  - '{"$schema":"http://json-schema.org/schema#","exclusiveMinimum":true,"minimum":1,"type":"number"}'
- name: JSON latest draft with a number as limit
  schema: '{"$schema": "http://json-schema.org/schema#", "type": "number", "exclusiveMinimum": 1, "examples": 1}'
  confluent:
  - 42201
  here:
  - '{"$schema":"http://json-schema.org/schema#","type":"number","exclusiveMinimum":1,"examples":1}'
  - '{"$schema":"http://json-schema.org/schema#","examples":1,"exclusiveMinimum":1,"type":"number"}'
  why: the address means the latest draft, which has numbers there
- name: JSON draft 4 with https
  schema: '{"$schema": "https://json-schema.org/draft-04/schema", "minimum": 1, "exclusiveMinimum": true}'
  confluent:
  - '{"$schema":"https://json-schema.org/draft-04/schema","minimum":1,"exclusiveMinimum":true}'
  - '{"$schema":"https://json-schema.org/draft-04/schema","exclusiveMinimum":true,"minimum":1}'
- name: JSON draft 3
  schema: '{"$schema": "http://json-schema.org/draft-03/schema#", "type": "object", "required": ["a"]}'
  confluent:
  - '{"$schema":"http://json-schema.org/draft-03/schema#","type":"object","required":["a"]}'
  - '{"$schema":"http://json-schema.org/draft-03/schema#","required":["a"],"type":"object"}'
- name: JSON draft null
  schema: '{"$schema": null}'
  confluent:
  - 42201
  here:
  - '{"$schema":null}'
  why: more is accepted
- name: JSON draft in a part
  schema: '{"properties": {"a": {"$schema": "http://json-schema.org/draft-04/schema#", "minimum": 1, "exclusiveMinimum": true}}}'
  confluent:
  - 42201
- name: JSON draft in a part that is a number
  schema: '{"properties": {"a": {"$schema": 4}}}'
  confluent:
  - '{"properties":{"a":{"$schema":4}}}'
- name: JSON keyword of another type in a part
  schema: '{"properties": {"a": {"type": "string", "items": 5}}}'
  confluent:
  - 42201
- name: JSON then without if
  schema: '{"then": 5}'
  confluent:
  - 42201
- name: JSON list of items in 2019-09
  schema: '{"$schema": "https://json-schema.org/draft/2019-09/schema", "items": [{}]}'
  confluent:
  - 42201
  here:
  - '{"$schema":"https://json-schema.org/draft/2019-09/schema","items":[{}]}'
  why: more is accepted
- name: JSON empty list of types
  schema: '{"type": []}'
  confluent:
  - '{"type":[]}'
- name: JSON null in a list of types
  schema: '{"type": ["string", null]}'
  confluent:
  - 42201
- name: JSON nullable
  schema: '{"type": "string", "nullable": "yes", "$comment": 1, "contentMediaType": 2, "deprecated": "x"}'
  confluent:
  - '{"type":"string","nullable":"yes","$comment":1,"contentMediaType":2,"deprecated":"x"}'
  - '{"$comment":1,"contentMediaType":2,"deprecated":"x","nullable":"yes","type":"string"}'
- name: JSON default of another type
  schema: '{"type": "string", "default": 5}'
  confluent:
  - '{"type":"string","default":5}'
  - '{"default":5,"type":"string"}'
- name: JSON format of a number
  schema: '{"type": "integer", "format": 5}'
  confluent:
  - 42201
- name: JSON length with a decimal point
  schema: '{"minLength": 1.0}'
  confluent:
  - 42201
  here:
  - '{"minLength":1.0}'
  why: more is accepted
- name: JSON title beside a reference
  schema: '{"definitions": {"a": {}}, "properties": {"x": {"$ref": "#/definitions/a", "title": 5}}}'
  confluent:
  - 42201
  here:
  - '{"definitions":{"a":{}},"properties":{"x":{"$ref":"#/definitions/a","title":5}}}'
  why: more is accepted
- name: JSON reference to nothing beside a reference
  schema: '{"definitions": {"a": {}}, "$ref": "#/definitions/a", "properties": {"x": {"$ref": "#/b"}}}'
  confluent:
  - '{"definitions":{"a":{}},"$ref":"#/definitions/a","properties":{"x":{"$ref":"#/b"}}}'
  - '{"$ref":"#/definitions/a","definitions":{"a":{}},"properties":{"x":{"$ref":"#/b"}}}'
- name: JSON required null in 2020-12
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "required": null}'
  confluent:
  - 42201
- name: JSON vocabulary
  schema: '{"$schema": "https://json-schema.org/draft/2020-12/schema", "$vocabulary": 5, "$dynamicAnchor": "a b", "$recursiveAnchor": true}'
  confluent:
  - 42201
  here:
  - '{"$schema":"https://json-schema.org/draft/2020-12/schema","$vocabulary":5,"$dynamicAnchor":"a b","$recursiveAnchor":true}'
  - '{"$dynamicAnchor":"a b","$recursiveAnchor":true,"$schema":"https://json-schema.org/draft/2020-12/schema","$vocabulary":5}'
  why: more is accepted

# Whether the second schema finds the first, without and with `normalize`. A row without schemas stands for the
# descriptor of that name above, and the text that it was compiled from.
pairs:
- name: AVRO order of properties
  registered: '{"type": "int", "a": 1, "b": {"x": 1, "y": 2}}'
  looked up: '{"type": "int", "b": {"y": 2, "x": 1}, "a": 1}'
  confluent: [true, true]
- name: AVRO order of aliases
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "aliases": ["x", "y"]}], "aliases": ["A", "B"]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "aliases": ["y", "x"]}], "aliases": ["B", "A"]}'
  confluent: [true, true]
- name: AVRO order of keys in a default
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "map", "values": "int"}, "default": {"b": 1, "a": 2}}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "map", "values": "int"}, "default": {"a": 2, "b": 1}}]}'
  confluent: [true, true]
- name: AVRO other doc
  registered: '{"type": "record", "name": "R", "fields": [], "doc": "a"}'
  looked up: '{"type": "record", "name": "R", "fields": [], "doc": "b"}'
  confluent: [false, false]
- name: AVRO empty doc
  registered: '{"type": "record", "name": "R", "fields": []}'
  looked up: '{"type": "record", "name": "R", "fields": [], "doc": ""}'
  confluent: [false, true]
- name: AVRO other doc of a field
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "doc": "a"}]}'
  confluent: [false, false]
- name: AVRO default with a decimal point
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": 1.0}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": 1}]}'
  confluent: [false, true]
- name: AVRO default in a string
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": 1.5}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "double", "default": "1.5"}]}'
  confluent: [true, true]
- name: AVRO order of fields
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}, {"name": "b", "type": "int"}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "b", "type": "int"}, {"name": "a", "type": "int"}]}'
  confluent: [false, false]
- name: AVRO definition first or second
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}, {"name": "b", "type": "P"}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "P"}, {"name": "b", "type": {"type": "record", "name": "P", "fields": [{"name": "a", "type": "string"}]}}]}'
  confluent: [true, true]
- name: AVRO property of Java's generator
  registered: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "string"}]}'
  looked up: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "string", "avro.java.string": "String"}}]}'
  confluent: [false, false]
- name: AVRO error and record
  registered: '{"type": "record", "name": "R", "fields": []}'
  looked up: '{"type": "error", "name": "R", "fields": []}'
  confluent: [true, true]
- name: JSON white space
  registered: '{"type":"string"}'
  looked up: '{ "type": "string" }'
  confluent: [true, true]
- name: JSON order of keys
  registered: '{"title":"a","type":"string"}'
  looked up: '{"type":"string","title":"a"}'
  confluent: [false, true]
- name: JSON order of required
  registered: '{"required":["a","b"]}'
  looked up: '{"required":["b","a"]}'
  confluent: [false, false]
- name: JSON digits
  registered: '{"minimum":1.0}'
  looked up: '{"minimum":1.00}'
  confluent: [false, false]
- name: PROTOBUF place of a oneof
  registered: syntax = "proto3"; package p; message M { oneof o { int32 a = 1; } int32 b = 2; }
  looked up: syntax = "proto3"; package p; message M { int32 b = 2; oneof o { int32 a = 1; } }
  confluent: [true, true]
- name: PROTOBUF order of fields
  registered: syntax = "proto3"; package p; message M { int32 a = 1; int32 b = 2; }
  looked up: syntax = "proto3"; package p; message M { int32 b = 2; int32 a = 1; }
  confluent: [false, true]
- name: PROTOBUF order of messages
  registered: syntax = "proto3"; package p; message M {} message N {}
  looked up: syntax = "proto3"; package p; message N {} message M {}
  confluent: [false, false]
- name: PROTOBUF place of an enum
  registered: syntax = "proto3"; package p; message M {} enum E { A = 0; }
  looked up: syntax = "proto3"; package p; enum E { A = 0; } message M {}
  confluent: [true, true]
- name: PROTOBUF order of enum values
  registered: syntax = "proto3"; package p; enum E { A = 0; B = 1; C = 2; }
  looked up: syntax = "proto3"; package p; enum E { A = 0; C = 2; B = 1; }
  confluent: [false, true]
- name: PROTOBUF full names
  registered: syntax = "proto3"; package p; message M { M a = 1; }
  looked up: syntax = "proto3"; package p; message M { .p.M a = 1; }
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: PROTOBUF map as Java writes it
  registered: syntax = "proto3"; package p; message M { map<string, V> a = 1; } message V {}
  looked up: syntax = "proto3"; package p; message M { repeated .p.M.AEntry a = 1; message AEntry { option map_entry = true; string key = 1; .p.V value = 2; } } message V {}
  confluent: [false, true]
- name: PROTOBUF order of imports
  registered: syntax = "proto3"; package p; import "google/protobuf/any.proto"; import "google/protobuf/empty.proto";
  looked up: syntax = "proto3"; package p; import "google/protobuf/empty.proto"; import "google/protobuf/any.proto";
  confluent: [false, true]
- name: PROTOBUF optional
  registered: syntax = "proto3"; package p; message M { int32 a = 1; }
  looked up: syntax = "proto3"; package p; message M { optional int32 a = 1; }
  confluent: [false, false]
- name: PROTOBUF other option
  registered: syntax = "proto3"; package p; option java_package = "a";
  looked up: syntax = "proto3"; package p; option java_package = "b";
  confluent: [false, false]
- name: 'PROTOBUF descriptor: field after a oneof'
  confluent: [true, true]
- name: 'PROTOBUF descriptor: map'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: message before a map'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: enum before a message'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: file options'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: field options'
  confluent: [false, false]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: custom options'
  confluent: [false, false]
- name: 'PROTOBUF descriptor: tags'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: well-known types'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: reserved'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: service'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: defaults'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: group'
  confluent: [false, false]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: extensions'
  confluent: [false, true]
  here: [true, true]
  why: their descriptors are equal
- name: 'PROTOBUF descriptor: no syntax'
  confluent: [true, true]

# In this order, to an empty registry. Answers leave out `ts`, `guid`, `schemaType` and a `deleted` that is false, and
# `schema` unless the request has a format.
requests:
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}, {\"name\": \"y\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 2, "version": 2}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "version": -1}
  confluent: {"id": 3, "version": 3, "metadata": {"properties": {"confluent:version": "3"}}}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "version": -1}
  confluent: {"id": 3, "version": 3, "metadata": {"properties": {"confluent:version": "3"}}}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/a
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"subject": "a", "version": 1, "id": 1}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}, {\"name\": \"y\", \"type\": \"int\", \"default\": 0}]}", "version": 4}
  confluent: {"id": 4, "version": 4, "metadata": {"properties": {"confluent:version": "4"}}}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"z\", \"type\": \"int\", \"default\": 0}]}", "version": 9}
  confluent: {"error": 42201}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}, {\"name\": \"y\", \"type\": \"int\", \"default\": 0}]}", "version": 2, "id": 2}
  confluent: {"id": 2, "version": 2}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "id": 1}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "id": 2}
  confluent: {"error": 42205}
- request: POST /subjects/a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "version": 1}
  confluent: {"error": 42201}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "version": 0, "id": -1, "subject": "other", "guid": null, "references": null, "metadata": null, "ruleSet": null, "unknown": 1}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "version": "0"}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "id": 0}
  confluent: {"error": 42205}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "id": -5}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "schemaType": "avro"}
  confluent: {"error": 42201}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "schemaType": ""}
  confluent: {"error": 42201}
  here: {"version": 1, "id": 1}
  why: an empty type means Avro
- request: POST /subjects/b/versions
  body: {"schema": {"type": "int"}}
  confluent: {"error": 400}
- request: POST /subjects/b/versions
  body: {}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/new/versions
  body: {}
  confluent: {"error": 42201}
- request: POST /subjects/b/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "schemaTagsToAdd": [], "propagateSchemaTags": false}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/m/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "metadata": {"properties": {"n": 1, "t": true}, "other": 1}}
  confluent: {"id": 5, "version": 1, "metadata": {"properties": {"n": "1", "t": "true"}}}
- request: POST /subjects/m/versions
  body: {"metadata": {"properties": {"n": "2"}}}
  confluent: {"id": 6, "version": 2, "metadata": {"properties": {"n": "2"}}}
- request: POST /subjects/m/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "metadata": {}}
  confluent: {"id": 7, "version": 3, "metadata": {}}
- request: POST /subjects/m
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"subject": "m", "version": 3, "id": 7, "metadata": {}}
- request: POST /subjects/m
  body: {}
  confluent: {"error": 40403}
  here: {"subject": "m", "version": 3, "id": 7, "metadata": {}}
  why: an empty text means that of the latest version
- request: GET /subjects/m/metadata?key=n&value=1
  confluent: {"subject": "m", "version": 1, "id": 5, "metadata": {"properties": {"n": "1", "t": "true"}}}
- request: GET /subjects/m/metadata
  confluent: {"subject": "m", "version": 3, "id": 7, "metadata": {}}
- request: GET /subjects/m/versions
  confluent: [1, 2, 3]
- request: GET /subjects/a/versions/latest
  confluent: {"subject": "a", "version": 4, "id": 4, "metadata": {"properties": {"confluent:version": "4"}}}
- request: GET /subjects/a/versions/-1
  confluent: {"subject": "a", "version": 4, "id": 4, "metadata": {"properties": {"confluent:version": "4"}}}
- request: GET /subjects/a/versions/LATEST
  confluent: {"subject": "a", "version": 4, "id": 4, "metadata": {"properties": {"confluent:version": "4"}}}
- request: GET /subjects/a/versions/+1
  confluent: {"subject": "a", "version": 1, "id": 1}
- request: GET /subjects/a/versions/-2
  confluent: {"error": 42202}
- request: GET /subjects/a/versions/1/schema
  confluent: "{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"x\",\"type\":\"int\",\"default\":0}]}"
- request: GET /subjects/a/versions/1?format=other
  confluent: {"subject": "a", "version": 1, "id": 1, "schema": "{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"x\",\"type\":\"int\",\"default\":0}]}"}
- request: GET /subjects/a/versions/1?findTags=*
  confluent: {"subject": "a", "version": 1, "id": 1}
- request: GET /subjects/a/versions?offset=1&limit=2
  confluent: [2, 3]
- request: GET /subjects/a/versions?limit=0
  confluent: [1, 2, 3, 4]
- request: GET /subjects/a/versions?limit=x
  confluent: {"error": 404}
- request: GET /subjects/a/versions?limit=
  confluent: [1, 2, 3, 4]
- request: GET /subjects/
  confluent: ["a", "b", "m"]
- request: GET /subjects?deleted=TRUE
  confluent: ["a", "b", "m"]
- request: GET /schemas/ids/1
  confluent: {"subject": "a", "version": 1}
- request: GET /schemas/ids/1?subject=a
  confluent: {"subject": "a", "version": 1}
- request: GET /schemas/ids/1?subject=none
  confluent: {"subject": "a", "version": 1}
- request: GET /schemas/ids/1?fetchMaxId=true
  confluent: {"subject": "a", "version": 1, "maxId": 7}
- request: GET /schemas/ids/0
  confluent: {"error": 40403}
- request: GET /schemas/ids/-1
  confluent: {"error": 40403}
- request: GET /schemas/ids/99
  confluent: {"error": 40403}
- request: GET /schemas/ids/99/versions
  confluent: {"error": 40403}
- request: GET /schemas/ids/1/subjects
  confluent: ["a", "b"]
- request: GET /schemas/ids/1/versions
  confluent: [{"subject": "a", "version": 1}, {"subject": "b", "version": 1}]
- request: GET /schemas/ids/1/schema
  confluent: "{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"x\",\"type\":\"int\",\"default\":0}]}"
- request: GET /schemas/guids/nothing
  confluent: {"error": 40403}
- request: GET /schemas/guids/00000000-0000-0000-0000-000000000000/ids
  confluent: []
- request: DELETE /subjects/a/versions/1
  confluent: 1
- request: DELETE /subjects/b
  confluent: [1]
- request: GET /subjects?deletedOnly=true
  confluent: ["b"]
- request: GET /subjects?deletedOnly=true&deleted=true
  confluent: ["b"]
- request: GET /subjects?deleted=true
  confluent: ["a", "b", "m"]
- request: GET /subjects/a/versions?deletedOnly=true
  confluent: [1]
- request: GET /subjects/m/versions?deletedOnly=true
  confluent: []
- request: GET /subjects/b/versions?deletedAsNegative=true
  confluent: {"error": 40401}
- request: GET /subjects/b/versions?deletedAsNegative=true&deleted=true
  confluent: [-1]
- request: GET /subjects/b/versions/latest?deleted=true
  confluent: {"error": 40402}
- request: GET /subjects/b/versions/1?deleted=true
  confluent: {"subject": "b", "version": 1, "id": 1, "deleted": true}
- request: GET /schemas/ids/1/subjects
  confluent: []
- request: GET /schemas/ids/1/subjects?deleted=true
  confluent: ["a", "b"]
  here: ["b", "a"]
  why: the order is not defined
- request: GET /schemas?subjectPrefix=b&deleted=true&latestOnly=true
  confluent: [{"subject": "b", "version": 1, "id": 1, "deleted": true}]
- request: GET /schemas?latestOnly=true&offset=1
  confluent: [{"subject": "m", "version": 3, "id": 7, "metadata": {}}]
- request: POST /subjects/b
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 40401}
- request: POST /subjects/b?deleted=true
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"subject": "b", "version": 1, "id": 1}
  here: {"subject": "b", "version": 1, "id": 1, "deleted": true}
  why: it says that the version is deleted
- request: POST /subjects/none
  body: {}
  confluent: {"error": 40401}
- request: POST /subjects/a
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message M { V v = 1; }"}
  confluent: {"error": 42201}
- request: POST /subjects/a
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"int\", \"default\": \"x\"}]}"}
  confluent: {"error": 40403}
- request: DELETE /subjects/b/versions/latest
  confluent: {"error": 40402}
- request: DELETE /subjects/b/versions/latest?permanent=true
  confluent: {"error": 40402}
- request: DELETE /subjects/a/versions/1
  confluent: {"error": 40406}
- request: DELETE /subjects/a/versions/9
  confluent: {"error": 40402}
- request: DELETE /subjects/none/versions/1
  confluent: {"error": 40401}
- request: POST /subjects/:.west:c/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 1, "version": 1}
- request: POST /subjects/:.west:a/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"v\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 2, "version": 1}
- request: POST /subjects/c
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"subject": ":.west:c", "version": 1, "id": 1}
- request: POST /subjects/a
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"v\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"subject": ":.west:a", "version": 1, "id": 2}
- request: POST /subjects/c
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"q\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 40401}
- request: POST /subjects/:.east:c
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 40401}
- request: POST /contexts/.west/subjects/c
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"subject": ":.west:c", "version": 1, "id": 1}
- request: POST /subjects/c/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 8, "version": 1}
- request: GET /contexts
  confluent: [".", ".west"]
- request: GET /contexts/./subjects
  confluent: ["a", "c", "m"]
- request: GET /contexts/:.:/subjects
  confluent: ["a", "c", "m"]
- request: GET /contexts/west/subjects
  confluent: [":.west:a", ":.west:c"]
- request: GET /contexts/.west/subjects?subjectPrefix=c
  confluent: [":.west:c"]
- request: "GET /contexts/.west/subjects?subjectPrefix=:*:"
  confluent: [":.west:a", ":.west:c", "a", "c", "m"]
- request: GET /subjects?subjectPrefix=
  confluent: ["a", "c", "m"]
- request: "GET /subjects?subjectPrefix=:.:"
  confluent: ["a", "c", "m"]
- request: "GET /subjects?subjectPrefix=:.west:"
  confluent: [":.west:a", ":.west:c"]
- request: GET /subjects?subjectPrefix=:*:c
  confluent: [":.west:c", "c"]
- request: GET /subjects?subjectPrefix=:.we
  confluent: [":.west:a", ":.west:c"]
- request: GET /subjects
  confluent: [":.west:a", ":.west:c", "a", "c", "m"]
- request: GET /contexts/.west/schemas
  confluent: [{"subject": ":.west:a", "version": 1, "id": 2}, {"subject": ":.west:c", "version": 1, "id": 1}]
- request: GET /schemas?subjectPrefix=:*:c
  confluent: [{"subject": ":.west:c", "version": 1, "id": 1}, {"subject": "c", "version": 1, "id": 8}]
- request: GET /contexts/.west/schemas/ids/1
  confluent: {"subject": ":.west:c", "version": 1}
- request: "GET /schemas/ids/2?subject=:.west:"
  confluent: {"subject": ":.west:a", "version": 1}
- request: GET /schemas/ids/1?subject=:.west:none
  confluent: {"error": 40403}
  here: {"subject": ":.west:c", "version": 1}
  why: the id is enough
- request: GET /schemas/ids/1?subject=:.west:none/versions
  confluent: {"error": 40403}
  here: {"subject": ":.west:c", "version": 1}
  why: the id is enough
- request: GET /schemas/ids/1/versions?subject=:.west:c
  confluent: [{"subject": ":.west:c", "version": 1}]
- request: GET /subjects/:.:c/versions
  confluent: [1]
- request: GET /subjects/:*:c/versions
  confluent: {"error": 40401}
- request: GET /contexts/.west/config
  confluent: {"error": 40408}
- request: GET /contexts/.west/mode?defaultToGlobal=true
  confluent: {"mode": "READWRITE"}
- request: GET /contexts?limit=1
  confluent: ["."]
- request: POST /subjects/:*:c/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 8, "version": 1}
- request: POST /subjects/__GLOBAL/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 42208}
- request: POST /subjects/a%2Fb%20c+d/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 8, "version": 1}
- request: GET /subjects?subjectPrefix=a%2F
  confluent: ["a/b c+d"]
- request: "DELETE /contexts/:.west:"
  confluent: {"error": 42211}
- request: "DELETE /contexts/:.none:"
  confluent: null
- request: POST /subjects/u/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": "c", "version": -1}]}
  confluent: {"id": 9, "version": 1, "references": [{"name": "R", "subject": "c", "version": 1}]}
- request: GET /subjects/u/versions/1
  confluent: {"subject": "u", "version": 1, "id": 9, "references": [{"name": "R", "subject": "c", "version": 1}]}
- request: GET /subjects/u/versions/1?format=resolved
  confluent: {"subject": "u", "version": 1, "id": 9, "references": [{"name": "R", "subject": "c", "version": 1}], "schema": "{\"type\":\"array\",\"items\":{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"w\",\"type\":\"int\",\"default\":0}]}}"}
- request: GET /subjects/u/versions/1?format=RESOLVED
  confluent: {"subject": "u", "version": 1, "id": 9, "references": [{"name": "R", "subject": "c", "version": 1}], "schema": "{\"type\":\"array\",\"items\":{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"w\",\"type\":\"int\",\"default\":0}]}}"}
- request: GET /subjects/c/versions/1/referencedby
  confluent: [9]
- request: POST /subjects/u
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}"}
  confluent: {"error": 42201}
- request: POST /subjects/u2/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": "none", "version": 1}]}
  confluent: {"error": 42201}
- request: POST /subjects/u2/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R"}]}
  confluent: {"error": 42201}
  here: {"error": 400}
  why: another code for the same refusal
- request: POST /subjects/u2/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": "b", "version": 1}]}
  confluent: {"error": 42201}
- request: POST /subjects/u3/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": ":.west:c", "version": 1}]}
  confluent: {"id": 10, "version": 1, "references": [{"name": "R", "subject": ":.west:c", "version": 1}]}
- request: POST /subjects/:.west:u/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": ":.:c", "version": 1}]}
  confluent: {"error": 42201}
  here: {"version": 1, "id": 3, "references": [{"name": "R", "subject": ":.:c", "version": 1}]}
  why: the reference is found in the context
- request: POST /subjects/u4/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": "c", "version": "1"}]}
  confluent: {"id": 9, "version": 1, "references": [{"name": "R", "subject": "c", "version": 1}]}
- request: DELETE /subjects/c
  confluent: {"error": 42206}
- request: PUT /config/other
  body: {"alias": "c"}
  confluent: {"alias": "c"}
- request: GET /schemas?subjectPrefix=other&aliases=true
  confluent: [{"subject": "c", "version": 1, "id": 8, "aliases": ["other"]}]
- request: GET /schemas?subjectPrefix=c&aliases=true
  confluent: [{"subject": "c", "version": 1, "id": 8}]
- request: GET /schemas?subjectPrefix=other
  confluent: []
- request: GET /subjects/other/versions
  confluent: [1]
- request: GET /schemas?subjectPrefix=c&resourceType=topic
  confluent: []
- request: GET /schemas?subjectPrefix=c&lifecycle=NONE
  confluent: [{"subject": "c", "version": 1, "id": 8}]
- request: GET /schemas?subjectPrefix=c&lifecycle=STRONG
  confluent: []
- request: POST /subjects/u5/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": "other", "version": 1}]}
  confluent: {"error": 42201}
- request: PUT /config/d
  body: {"compatibility": "full", "compatibilityLevel": "FORWARD", "unknown": 1}
  confluent: {"compatibility": "FULL"}
- request: PUT /config/d
  body: {"compatibilityLevel": "NONE"}
  confluent: {"compatibility": "FULL"}
  here: {"compatibility": "NONE"}
  why: the field is served, not ignored
- request: PUT /config/d
  body: {"compatibility": "FULL"}
  confluent: {"compatibility": "FULL"}
- request: PUT /config/d
  body: {}
  confluent: {"compatibility": "FULL"}
- request: PUT /config/d
  body: {"normalize": "true"}
  confluent: {"normalize": true, "compatibility": "FULL"}
- request: PUT /config/d
  body: {"normalize": null, "compatibility": null}
  confluent: {}
- request: GET /config/d
  confluent: {"compatibilityLevel": "BACKWARD"}
- request: PUT /config/d
  body: {"compatibility": ""}
  confluent: {"error": 42203}
- request: PUT /config/d
  body: {"validateNewSchemas": false}
  confluent: {"validateNewSchemas": false}
- request: POST /subjects/d/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"int\", \"default\": \"x\"}]}"}
  confluent: {"id": 11, "version": 1}
- request: POST /subjects/d2/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"int\", \"default\": \"x\"}]}"}
  confluent: {"error": 42201}
- request: POST /compatibility/subjects/d/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"int\", \"default\": \"x\"}]}"}
  confluent: {"is_compatible": true}
- request: PUT /config/d
  body: {"validateNewSchemas": true, "validateFields": false, "validateRules": false}
  confluent: {"validateFields": false, "validateNewSchemas": true, "validateRules": false}
- request: POST /subjects/d/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"int\", \"default\": \"x\"}]}"}
  confluent: {"id": 11, "version": 1}
- request: GET /config/d
  confluent: {"validateFields": false, "validateNewSchemas": true, "validateRules": false, "compatibilityLevel": "BACKWARD"}
- request: DELETE /config/d
  confluent: {"validateFields": false, "validateNewSchemas": true, "validateRules": false, "compatibilityLevel": "BACKWARD"}
- request: PUT /config/d
  body: {"validateRules": true}
  confluent: {"validateRules": true}
  here: {"error": 422}
  why: not supported
- request: PUT /config/f
  body: {"validateFields": true, "compatibility": "NONE"}
  confluent: {"validateFields": true, "compatibility": "NONE"}
- request: POST /subjects/f/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}", "metadata": {"properties": {"confluent:reserved": "y, z"}}}
  confluent: {"id": 12, "version": 1, "metadata": {"properties": {"confluent:reserved": "y, z"}}}
- request: POST /subjects/f/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}, {\"name\": \"y\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 40901}
- request: POST /subjects/f/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}, {\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}", "metadata": {"properties": {"confluent:reserved": "y"}}}
  confluent: {"error": 40901}
- request: POST /subjects/f/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}, {\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 13, "version": 2, "metadata": {"properties": {"confluent:reserved": "y, z"}}}
- request: POST /subjects/f/versions
  body: {"schemaType": "JSON", "schema": "{\"type\": \"object\", \"properties\": {\"$$a\": {}}}"}
  confluent: {"error": 42201}
- request: POST /subjects/f/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message M { int32 a = 1; int32 b = 1; }"}
  confluent: {"error": 42201}
- request: POST /subjects/f/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message M { int32 z = 1; }"}
  confluent: {"error": 40901}
- request: POST /subjects/j/versions
  body: {"schemaType": "JSON", "schema": "{\"type\": \"object\"}"}
  confluent: {"id": 14, "version": 1}
- request: POST /subjects/j/versions
  body: {"schemaType": "JSON", "schema": "{\"type\": \"object\", \"properties\": {\"a\": {\"type\": \"string\"}}}"}
  confluent: {"error": 40901}
- request: PUT /config/j
  body: {"compatibilityPolicy": "LENIENT"}
  confluent: {"compatibilityPolicy": "LENIENT"}
- request: POST /subjects/j/versions
  body: {"schemaType": "JSON", "schema": "{\"type\": \"object\", \"properties\": {\"a\": {\"type\": \"string\"}}}"}
  confluent: {"id": 15, "version": 2}
- request: POST /subjects/j/versions
  body: {"schemaType": "JSON", "schema": "{\"type\": \"object\", \"properties\": {\"a\": {\"type\": \"integer\"}}}"}
  confluent: {"error": 40901}
- request: PUT /config/j
  body: {"compatibilityPolicy": "other"}
  confluent: {}
  here: {"error": 42203}
  why: the value is refused, not ignored
- request: POST /compatibility/subjects/none/versions/latest
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"is_compatible": true}
- request: POST /compatibility/subjects/none/versions/1
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 40402}
- request: POST /compatibility/subjects/a/versions/1
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 40402}
- request: POST /compatibility/subjects/a/versions/2?verbose=true
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"x\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"is_compatible": true, "messages": []}
- request: POST /compatibility/subjects/a/versions
  body: {}
  confluent: {"error": 42201}
- request: POST /compatibility/subjects/a/versions
  body: {"schemaType": "JSON", "schema": "{}"}
  confluent: {"is_compatible": false}
- request: PUT /mode/i
  body: {"mode": "import"}
  confluent: {"mode": "import"}
  here: {"mode": "IMPORT"}
  why: the stored spelling
- request: GET /mode/i
  confluent: {"mode": "IMPORT"}
- request: GET /mode/none
  confluent: {"error": 40409}
- request: GET /mode
  confluent: {"mode": "READWRITE"}
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"i\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"error": 42205}
- request: POST /subjects/i/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message M { V v = 1; }", "id": 100, "version": 3}
  confluent: {"id": 100, "version": 3}
- request: POST /subjects/i/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message M { V v = 1; }", "id": 100, "version": 3}
  confluent: {"id": 100, "version": 3}
- request: POST /subjects/i/versions
  body: {"schemaType": "JSON", "schema": "{\"type\": \"text\"}", "id": 101}
  confluent: {"id": 101, "version": 4}
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"int\", \"default\": \"x\"}]}", "id": 102}
  confluent: {"id": 102, "version": 5}
- request: POST /subjects/i/versions
  body: {"schema": "{", "id": 103}
  confluent: {"error": 42201}
- request: POST /subjects/i/versions
  body: {"schema": "\"nothing\"", "id": 103}
  confluent: {"error": 42201}
- request: POST /subjects/i/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message", "id": 103}
  confluent: {"error": 42201}
- request: POST /subjects/i/versions
  body: {"id": 103}
  confluent: {"id": 103, "version": 6}
  here: {"error": 42201}
  why: there is no schema
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"k\", \"type\": \"int\", \"default\": 0}]}", "id": 100}
  confluent: {"error": 42205}
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}", "id": 104, "version": 1}
  confluent: {"id": 104, "version": 1}
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}", "id": 104, "version": 8}
  confluent: {"id": 104, "version": 8}
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"n\", \"type\": \"int\", \"default\": 0}]}", "id": 0}
  confluent: {"id": 0, "version": 9}
- request: GET /schemas/ids/0
  confluent: {"subject": "i", "version": 9}
- request: GET /schemas/ids/104/versions
  confluent: [{"subject": "i", "version": 8}]
  here: [{"subject": "i", "version": 1}, {"subject": "i", "version": 8}]
  why: all versions are listed
- request: GET /subjects/i/versions
  confluent: [1, 3, 4, 5, 6, 8, 9]
  here: [1, 3, 4, 5, 8, 9]
  why: the version without a schema was refused
- request: POST /subjects/i
  body: {"schemaType": "JSON", "schema": "{\"type\": \"text\"}"}
  confluent: {"subject": "i", "version": 4, "id": 101}
- request: PUT /mode/i
  body: {"mode": "READONLY"}
  confluent: {"mode": "READONLY"}
- request: POST /subjects/i/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"w\", \"type\": \"int\", \"default\": 0}]}", "id": 104, "version": 1}
  confluent: {"id": 104, "version": 1}
- request: PUT /config/i
  body: {"compatibility": "NONE"}
  confluent: {"error": 42205}
- request: PUT /mode/i
  body: {}
  confluent: {"error": 500}
  here: {"mode": null}
  why: release 0.6.0 removes the mode
- request: GET /mode/i
  confluent: {"mode": "READONLY"}
  here: {"error": 40409}
  why: the mode was removed
- request: PUT /mode/i
  body: {"mode": null}
  confluent: {"mode": null}
- request: POST /subjects/r1/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"r\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 105, "version": 1}
- request: POST /subjects/r2/versions
  body: {"schema": "{\"type\": \"array\", \"items\": \"R\"}", "references": [{"name": "R", "subject": "r1", "version": 1}]}
  confluent: {"id": 106, "version": 1, "references": [{"name": "R", "subject": "r1", "version": 1}]}
- request: DELETE /subjects/r2
  confluent: [1]
- request: DELETE /subjects/r1
  confluent: [1]
- request: PUT /mode/r1
  body: {"mode": "IMPORT"}
  confluent: {"error": 42206}
- request: GET /subjects/r1/versions?deleted=true
  confluent: [1]
- request: PUT /mode/a
  body: {"mode": "READONLY"}
  confluent: {"mode": "READONLY"}
- request: DELETE /mode/a?recursive=true
  confluent: {"mode": "READONLY"}
- request: PUT /mode
  body: {"mode": "READONLY_OVERRIDE"}
  confluent: {"mode": "READONLY_OVERRIDE"}
- request: PUT /mode/o
  body: {"mode": "READWRITE"}
  confluent: {"mode": "READWRITE"}
- request: POST /subjects/o/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"o\", \"type\": \"int\", \"default\": 0}]}"}
  confluent: {"id": 107, "version": 1}
- request: GET /mode/o?defaultToGlobal=true
  confluent: {"mode": "READWRITE"}
- request: DELETE /mode
  confluent: {"mode": "READONLY_OVERRIDE"}
- request: PUT /config
  body: {"normalize": true, "compatibility": "NONE"}
  confluent: {"normalize": true, "compatibility": "NONE"}
- request: PUT /config/n
  body: {"compatibility": "FULL"}
  confluent: {"compatibility": "FULL"}
- request: GET /config/n?defaultToGlobal=true
  confluent: {"compatibilityLevel": "FULL"}
  here: {"compatibilityLevel": "FULL", "normalize": true}
  why: normalize is inherited
- request: GET /config/:.west:a?defaultToGlobal=true
  confluent: {"compatibilityLevel": "BACKWARD"}
- request: "GET /config/:.:"
  confluent: {"normalize": true, "compatibilityLevel": "NONE"}
- request: "GET /config/:.__GLOBAL:"
  confluent: {"compatibilityLevel": "BACKWARD"}
- request: DELETE /config
  confluent: {"normalize": true, "compatibilityLevel": "NONE"}
- request: POST /subjects/p1/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message V {}"}
  confluent: {"id": 108, "version": 1}
- request: POST /subjects/p2/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; import \"schema.proto\"; message M { V v = 1; }", "references": [{"name": "schema.proto", "subject": "p1", "version": 1}]}
  confluent: {"id": 109, "version": 1, "references": [{"name": "schema.proto", "subject": "p1", "version": 1}]}
- request: POST /subjects/p3/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; import \"../v.proto\"; message M { V v = 1; }", "references": [{"name": "../v.proto", "subject": "p1", "version": 1}]}
  confluent: {"id": 110, "version": 1, "references": [{"name": "../v.proto", "subject": "p1", "version": 1}]}
- request: POST /subjects/p4/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; import \"a/v.proto\"; message M { V v = 1; }", "references": [{"name": "other", "subject": "p1", "version": 1}]}
  confluent: {"id": 111, "version": 1, "references": [{"name": "other", "subject": "p1", "version": 1}]}
- request: POST /subjects/p5/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; message N { V v = 1; M m = 2; }", "references": [{"name": "m.proto", "subject": "p2", "version": 1}]}
  confluent: {"id": 112, "version": 1, "references": [{"name": "m.proto", "subject": "p2", "version": 1}]}
- request: POST /subjects/p6/versions
  body: {"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; package p; import \"google/protobuf/descriptor.proto\"; message Rule { int32 min = 1; int32 max = 2; repeated string in = 3; Rule inner = 4; } extend google.protobuf.FieldOptions { Rule rule = 5000; repeated int32 marks = 5001; } message M { int32 a = 1 [(rule).min = 1, (marks) = 0x10, (rule).max = 2, (marks) = 2]; int32 b = 2 [(.p.rule) = { in: \"b\" in: \"a\", min: 1; inner { max: 3 } }]; int32 c = 3 [(rule).inner.min = 1, (rule).inner.max = 2]; int32 d = 4 [(rule) = { in: [\"x\"] }]; }"}
  confluent: {"id": 113, "version": 1}
- request: GET /subjects/p6/versions/1?format=ignore_extensions
  confluent: {"subject": "p6", "version": 1, "id": 113, "schema": "syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/descriptor.proto\";\n\nmessage Rule {\n  int32 min = 1;\n  int32 max = 2;\n  repeated string in = 3;\n  Rule inner = 4;\n}\nmessage M {\n  int32 a = 1;\n  int32 b = 2;\n  int32 c = 3;\n  int32 d = 4;\n}\n"}
- request: POST /subjects/n1/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"Outer\", \"fields\": [{\"name\": \"a\", \"type\": {\"type\": \"enum\", \"name\": \"E\", \"symbols\": [\"A\", \"B\"]}}]}"}
  confluent: {"id": 114, "version": 1}
- request: POST /subjects/n2/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": \"E\"}]}", "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
  confluent: {"id": 115, "version": 1, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
- request: GET /subjects/n2/versions/1
  confluent: {"subject": "n2", "version": 1, "id": 115, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
- request: POST /subjects/n3/versions
  body: {"schema": "{\"type\": \"record\", \"name\": \"R\", \"fields\": [{\"name\": \"a\", \"type\": {\"type\": \"record\", \"name\": \"Outer\", \"fields\": [{\"name\": \"a\", \"type\": {\"type\": \"enum\", \"name\": \"E\", \"symbols\": [\"A\", \"B\"]}}]}}]}", "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
  confluent: {"id": 116, "version": 1, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
- request: GET /subjects/n3/versions/1
  confluent: {"subject": "n3", "version": 1, "id": 116, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
- request: POST /subjects/n4/versions
  body: {"schema": "[\"Outer\", \"null\"]", "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
  confluent: {"id": 117, "version": 1, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
- request: POST /subjects/n5/versions
  body: {"schema": "\"Outer\"", "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
  confluent: {"id": 118, "version": 1, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
- request: GET /subjects/n5/versions/1
  confluent: {"subject": "n5", "version": 1, "id": 118, "references": [{"name": "Outer", "subject": "n1", "version": 1}]}
