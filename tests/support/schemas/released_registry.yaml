# A registry of release 0.6.0. Some subjects have two versions that count as the same now. Change nothing here.

# The keys and values in `_schemas`.
records:
- - '{"keytype":"CONFIG","magic":0}'
  - '{"compatibilityLevel":"NONE"}'
- - '{"keytype":"SCHEMA","subject":"g0false","version":1,"magic":1}'
  - '{"subject":"g0false","version":1,"id":1,"schema":"{\"type\":\"int\",\"a\":1,\"b\":{\"x\":1,\"y\":2}}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g0false","version":2,"magic":1}'
  - '{"subject":"g0false","version":2,"id":2,"schema":"{\"type\":\"int\",\"b\":{\"y\":2,\"x\":1},\"a\":1}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g8false","version":1,"magic":1}'
  - '{"subject":"g8false","version":1,"id":16,"schema":"{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"a\",\"type\":\"int\"},{\"name\":\"b\",\"type\":\"int\"}]}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g8false","version":2,"magic":1}'
  - '{"subject":"g8false","version":2,"id":17,"schema":"{\"type\":\"record\",\"name\":\"R\",\"fields\":[{\"name\":\"b\",\"type\":\"int\"},{\"name\":\"a\",\"type\":\"int\"}]}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g13false","version":1,"magic":1}'
  - '{"subject":"g13false","version":1,"id":23,"schemaType":"JSON","schema":"{\"title\":\"a\",\"type\":\"string\"}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g13false","version":2,"magic":1}'
  - '{"subject":"g13false","version":2,"id":24,"schemaType":"JSON","schema":"{\"type\":\"string\",\"title\":\"a\"}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g13true","version":1,"magic":1}'
  - '{"subject":"g13true","version":1,"id":23,"schemaType":"JSON","schema":"{\"title\":\"a\",\"type\":\"string\"}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g16false","version":1,"magic":1}'
  - '{"subject":"g16false","version":1,"id":29,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  oneof o {\n    int32 a = 1;\n  }\n\n  int32 b = 2;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g16false","version":2,"magic":1}'
  - '{"subject":"g16false","version":2,"id":30,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 b = 2;\n\n  oneof o {\n    int32 a = 1;\n  }\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g17false","version":1,"magic":1}'
  - '{"subject":"g17false","version":1,"id":31,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 1;\n  int32 b = 2;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g17false","version":2,"magic":1}'
  - '{"subject":"g17false","version":2,"id":32,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 b = 2;\n  int32 a = 1;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g26false","version":1,"magic":1}'
  - '{"subject":"g26false","version":1,"id":46,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 3;\n\n  oneof o {\n    string c = 5;\n    string b = 4;\n  }\n\n  int32 d = 1;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g26false","version":2,"magic":1}'
  - '{"subject":"g26false","version":2,"id":47,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  int32 a = 3;\n  int32 d = 1;\n\n  oneof o {\n    string c = 5;\n    string b = 4;\n  }\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g27false","version":1,"magic":1}'
  - '{"subject":"g27false","version":1,"id":48,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, V> b = 2;\n  map<int32, string> a = 1;\n}\nmessage V {}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g33false","version":1,"magic":1}'
  - '{"subject":"g33false","version":1,"id":56,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nimport \"confluent/meta.proto\";\n\nmessage M {\n  option (confluent.message_meta).doc = \"d\";\n\n  string a = 1 [(confluent.field_meta).tags = \"PII\", (confluent.field_meta).tags = \"X\"];\n  bytes b = 2 [(confluent.field_meta) = { params: [{ key: \"precision\", value: \"8\" }], doc: \"it''s\" }];\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g41false","version":1,"magic":1}'
  - '{"subject":"g41false","version":1,"id":66,"schema":"{\"type\":\"bytes\",\"connect.name\":\"D\",\"logicalType\":\"decimal\",\"precision\":9}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g41false","version":2,"magic":1}'
  - '{"subject":"g41false","version":2,"id":67,"schema":"{\"type\":\"bytes\",\"logicalType\":\"decimal\",\"precision\":9,\"connect.name\":\"D\"}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g41true","version":1,"magic":1}'
  - '{"subject":"g41true","version":1,"id":66,"schema":"{\"type\":\"bytes\",\"connect.name\":\"D\",\"logicalType\":\"decimal\",\"precision\":9}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g42false","version":1,"magic":1}'
  - '{"subject":"g42false","version":1,"id":68,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  oneof o {\n    M a = 1;\n  }\n\n  map<string, M> b = 2;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g42false","version":2,"magic":1}'
  - '{"subject":"g42false","version":2,"id":69,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nmessage M {\n  map<string, M> b = 2;\n\n  oneof o {\n    .p.M a = 1;\n  }\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g43false","version":1,"magic":1}'
  - '{"subject":"g43false","version":1,"id":70,"schemaType":"PROTOBUF","schema":"syntax = \"proto2\";\npackage a . b;\n\nimport \"google/protobuf/descriptor.proto\";\n\nmessage M {\n  optional . a . b . M m = 1;\n  optional int32 n = 2 [default = -5];\n  optional group G = 3 [deprecated = true] {\n    message I {}\n    optional I i = 1;\n    enum E {\n      A = -0x1;\n    }\n  }\n  optional string s = 4 [default = \"\\u00e9\\303\\251\", (r) = { s: \"a\" \"b\" m<n: 1> }];\n}\n\nextend google.protobuf.FieldOptions {\n  optional M r = 5000;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g44false","version":1,"magic":1}'
  - '{"subject":"g44false","version":1,"id":71,"schemaType":"PROTOBUF","schema":"edition = \"2024\";\n\nexport message M {\n  reserved a, b;\n  local enum E {\n    A = 0;\n  }\n  int32 c = 1;\n}\n","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g68false","version":1,"magic":1}'
  - '{"subject":"g68false","version":1,"id":77,"schema":"{\"type\":\"record\",\"name\":\"R\",\"doc\":[\"x\"],\"fields\":[{\"name\":\"a\",\"type\":\"int\",\"doc\":5}]}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g71false","version":1,"magic":1}'
  - '{"subject":"g71false","version":1,"id":79,"schema":"{\"type\":\"record\",\"name\":\"R\",\"namespace\":\"n\",\"fields\":[{\"name\":\"a\",\"type\":{\"type\":\"record\",\"name\":\"I\",\"namespace\":\"\",\"fields\":[]}}]}","deleted":false}'
- - '{"keytype":"SCHEMA","subject":"g117false","version":1,"magic":1}'
  - '{"subject":"g117false","version":1,"id":54,"schemaType":"PROTOBUF","schema":"syntax = \"proto3\";\npackage p;\n\nimport \"google/protobuf/descriptor.proto\";\n\nmessage Rule {\n  int32 min = 1;\n  int32 max = 2;\n  repeated string in = 3;\n  Rule inner = 4;\n}\n\nextend google.protobuf.FieldOptions {\n  Rule rule = 5000;\n  repeated int32 marks = 5001;\n}\n\nmessage M {\n  int32 a = 1 [(rule).min = 1, (marks) = 0x10, (rule).max = 2, (marks) = 2];\n  int32 b = 2 [(.p.rule) = { in: \"b\" in: \"a\", min: 1; inner { max: 3 } }];\n  int32 c = 3 [(rule).inner.min = 1, (rule).inner.max = 2];\n  int32 d = 4 [(rule) = { in: [\"x\"] }];\n}\n","deleted":false}'

# What the release answered to look-ups, without and with `normalize`: the version, the id and the GUID.
look-ups:
- subject: g0false
  schemaType: AVRO
  schema: '{"type": "int", "a": 1, "b": {"x": 1, "y": 2}}'
  answers: {"normalize=false": [1, 1, "75611168-15f2-763f-4c5e-cbdd9bc9741e"], "normalize=true": [1, 1, "75611168-15f2-763f-4c5e-cbdd9bc9741e"]}
- subject: g0false
  schemaType: AVRO
  schema: '{"type": "int", "b": {"y": 2, "x": 1}, "a": 1}'
  answers: {"normalize=false": [2, 2, "bc659e49-5b87-9396-5d93-c5416a782942"], "normalize=true": [1, 1, "75611168-15f2-763f-4c5e-cbdd9bc9741e"]}
- subject: g8false
  schemaType: AVRO
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}, {"name": "b", "type": "int"}]}'
  answers: {"normalize=false": [1, 16, "f9360ea2-8c61-1a2e-958a-e71c7ab769a7"], "normalize=true": [1, 16, "f9360ea2-8c61-1a2e-958a-e71c7ab769a7"]}
- subject: g8false
  schemaType: AVRO
  schema: '{"type": "record", "name": "R", "fields": [{"name": "b", "type": "int"}, {"name": "a", "type": "int"}]}'
  answers: {"normalize=false": [2, 17, "2178d97f-7661-f3d6-f442-cde9a95aba87"], "normalize=true": [2, 17, "2178d97f-7661-f3d6-f442-cde9a95aba87"]}
- subject: g13false
  schemaType: JSON
  schema: '{"title":"a","type":"string"}'
  answers: {"normalize=false": [1, 23, "49f6fb1f-0cf9-868c-07b5-51b852baf56b"], "normalize=true": [1, 23, "49f6fb1f-0cf9-868c-07b5-51b852baf56b"]}
- subject: g13false
  schemaType: JSON
  schema: '{"type":"string","title":"a"}'
  answers: {"normalize=false": [2, 24, "d97f7e45-0ac3-dd95-d361-690f52fa895c"], "normalize=true": [1, 23, "49f6fb1f-0cf9-868c-07b5-51b852baf56b"]}
- subject: g13true
  schemaType: JSON
  schema: '{"title":"a","type":"string"}'
  answers: {"normalize=false": [1, 23, "49f6fb1f-0cf9-868c-07b5-51b852baf56b"], "normalize=true": [1, 23, "49f6fb1f-0cf9-868c-07b5-51b852baf56b"]}
- subject: g13true
  schemaType: JSON
  schema: '{"type":"string","title":"a"}'
  answers: {"normalize=true": [1, 23, "49f6fb1f-0cf9-868c-07b5-51b852baf56b"]}
- subject: g16false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { oneof o { int32 a = 1; } int32 b = 2; }
  answers: {"normalize=false": [1, 29, "860bee63-4da9-e080-7969-16597b5199ce"], "normalize=true": [1, 29, "860bee63-4da9-e080-7969-16597b5199ce"]}
- subject: g16false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { int32 b = 2; oneof o { int32 a = 1; } }
  answers: {"normalize=false": [2, 30, "8f84248f-5b76-155f-bc2a-255d9180b4ec"], "normalize=true": [2, 30, "8f84248f-5b76-155f-bc2a-255d9180b4ec"]}
- subject: g17false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { int32 a = 1; int32 b = 2; }
  answers: {"normalize=false": [1, 31, "1a905800-3bb0-18f7-5fc2-659b43d15044"], "normalize=true": [1, 31, "1a905800-3bb0-18f7-5fc2-659b43d15044"]}
- subject: g17false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { int32 b = 2; int32 a = 1; }
  answers: {"normalize=false": [2, 32, "50aa7b5b-c6e9-c7de-db05-cf87c6dc2a72"], "normalize=true": [2, 32, "50aa7b5b-c6e9-c7de-db05-cf87c6dc2a72"]}
- subject: g26false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { int32 a = 3; oneof o { string c = 5; string b = 4; } int32 d = 1; }
  answers: {"normalize=false": [1, 46, "521e4a3b-fe1b-bb00-ae50-5e26e358e20d"], "normalize=true": [1, 46, "521e4a3b-fe1b-bb00-ae50-5e26e358e20d"]}
- subject: g26false
  schemaType: PROTOBUF
  schema: CgdzLnByb3RvEgFwIjgKAU0SCQoBYRgDIAEoBRILCgFjGAUgASgJSAASCwoBYhgEIAEoCUgAEgkKAWQYASABKAVCAwoBb2IGcHJvdG8z
  answers: {"normalize=false": [2, 47, "1fde088f-0c8d-a7a3-a389-b9719baece95"], "normalize=true": [2, 47, "1fde088f-0c8d-a7a3-a389-b9719baece95"]}
- subject: g27false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { map<string,V> b = 2; map<int32, string> a = 1; } message V {}
  answers: {"normalize=false": [1, 48, "cf5d43ac-cf87-e76a-76e0-44c982d13279"], "normalize=true": [1, 48, "cf5d43ac-cf87-e76a-76e0-44c982d13279"]}
- subject: g27false
  schemaType: PROTOBUF
  schema: CgdzLnByb3RvEgFwIo0BCgFNEhYKAWIYAiADKAsyCy5wLk0uQkVudHJ5EhYKAWEYASADKAsyCy5wLk0uQUVudHJ5Gi4KBkJFbnRyeRILCgNrZXkYASABKAkSEwoFdmFsdWUYAiABKAsyBC5wLlY6AjgBGigKBkFFbnRyeRILCgNrZXkYASABKAUSDQoFdmFsdWUYAiABKAk6AjgBIgMKAVZiBnByb3RvMw==
  answers: {"normalize=false": [1, 48, "cf5d43ac-cf87-e76a-76e0-44c982d13279"], "normalize=true": [1, 48, "cf5d43ac-cf87-e76a-76e0-44c982d13279"]}
- subject: g33false
  schemaType: PROTOBUF
  schema: 'syntax = "proto3"; package p; import "confluent/meta.proto"; message M { option (confluent.message_meta).doc = "d"; string a = 1 [(confluent.field_meta).tags = "PII", (confluent.field_meta).tags = "X"]; bytes b = 2 [(confluent.field_meta) = { params: [{key: "precision", value: "8"}], doc: "it''s" }]; }'
  answers: {"normalize=false": [1, 56, "a991e695-3482-ea78-8e98-640251df454e"], "normalize=true": [1, 56, "a991e695-3482-ea78-8e98-640251df454e"]}
- subject: g33false
  schemaType: PROTOBUF
  schema: CgdzLnByb3RvEgFwGhRjb25mbHVlbnQvbWV0YS5wcm90byJJCgFNEhYKAWEYASABKAlCC4JECBoDUElJGgFYEiQKAWIYAiABKAxCGYJEFgoEaXQncxIOCglwcmVjaXNpb24SATg6BoJEAwoBZGIGcHJvdG8z
  answers: {"normalize=false": [1, 56, "a991e695-3482-ea78-8e98-640251df454e"], "normalize=true": [1, 56, "a991e695-3482-ea78-8e98-640251df454e"]}
- subject: g41false
  schemaType: AVRO
  schema: '{"type":"bytes","connect.name":"D","logicalType":"decimal","precision":9}'
  answers: {"normalize=false": [1, 66, "363f6705-416c-39dc-aff9-cd584e4a82fc"], "normalize=true": [1, 66, "363f6705-416c-39dc-aff9-cd584e4a82fc"]}
- subject: g41false
  schemaType: AVRO
  schema: '{"type":"bytes","logicalType":"decimal","precision":9,"connect.name":"D"}'
  answers: {"normalize=false": [2, 67, "c5d5fe0e-9a59-1c71-b8b3-b5c67510bdb2"], "normalize=true": [1, 66, "363f6705-416c-39dc-aff9-cd584e4a82fc"]}
- subject: g41true
  schemaType: AVRO
  schema: '{"type":"bytes","connect.name":"D","logicalType":"decimal","precision":9}'
  answers: {"normalize=false": [1, 66, "363f6705-416c-39dc-aff9-cd584e4a82fc"], "normalize=true": [1, 66, "363f6705-416c-39dc-aff9-cd584e4a82fc"]}
- subject: g41true
  schemaType: AVRO
  schema: '{"type":"bytes","logicalType":"decimal","precision":9,"connect.name":"D"}'
  answers: {"normalize=true": [1, 66, "363f6705-416c-39dc-aff9-cd584e4a82fc"]}
- subject: g42false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { oneof o { M a = 1; } map<string, M> b = 2; }
  answers: {"normalize=false": [1, 68, "e51020c5-2982-ac75-8c4d-7123e2898290"], "normalize=true": [1, 68, "e51020c5-2982-ac75-8c4d-7123e2898290"]}
- subject: g42false
  schemaType: PROTOBUF
  schema: syntax = "proto3"; package p; message M { map<string, M> b = 2; oneof o { .p.M a = 1; } }
  answers: {"normalize=false": [2, 69, "9843489a-0ab8-4b0e-6ad7-4ec73648eef5"], "normalize=true": [2, 69, "9843489a-0ab8-4b0e-6ad7-4ec73648eef5"]}
- subject: g43false
  schemaType: PROTOBUF
  schema: 'syntax = "proto2"; package a . b; import "google/protobuf/descriptor.proto"; message M { optional . a . b . M m = 1; optional int32 n = 2 [default = - 5]; optional group G = 3 [deprecated = true] { message I {} optional I i = 1; enum E { A = -0x1; } } optional string s = 4 [default = "\u00e9\303\251", (r) = { s: "a" "b" m < n: 1 > }]; } extend google.protobuf.FieldOptions { optional M r = 5000; }'
  answers: {"normalize=false": [1, 70, "55bbb98b-06e6-b808-7ab6-6d027d160646"], "normalize=true": [1, 70, "55bbb98b-06e6-b808-7ab6-6d027d160646"]}
- subject: g44false
  schemaType: PROTOBUF
  schema: edition = "2024"; export message M { reserved a, b; local enum E { A = 0; } int32 c = 1; }
  answers: {"normalize=false": [1, 71, "9948698a-ac00-bb24-c39e-8ac646d00e21"], "normalize=true": [1, 71, "9948698a-ac00-bb24-c39e-8ac646d00e21"]}
- subject: g68false
  schemaType: AVRO
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "doc": 5}], "doc": ["x"]}'
  answers: {"normalize=false": [1, 77, "e0deb6f0-b48d-ab2c-062e-32367d68ef74"], "normalize=true": [1, 77, "e0deb6f0-b48d-ab2c-062e-32367d68ef74"]}
- subject: g71false
  schemaType: AVRO
  schema: '{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "record", "name": "I", "fields": [], "namespace": null}}], "namespace": "n"}'
  answers: {"normalize=false": [1, 79, "1c41e0b9-1740-3d00-c8f7-0f6778dc965d"], "normalize=true": [1, 79, "1c41e0b9-1740-3d00-c8f7-0f6778dc965d"]}
- subject: g117false
  schemaType: PROTOBUF
  schema: 'syntax = "proto3"; package p; import "google/protobuf/descriptor.proto"; message Rule { int32 min = 1; int32 max = 2; repeated string in = 3; Rule inner = 4; } extend google.protobuf.FieldOptions { Rule rule = 5000; repeated int32 marks = 5001; } message M { int32 a = 1 [(rule).min = 1, (marks) = 0x10, (rule).max = 2, (marks) = 2]; int32 b = 2 [(.p.rule) = { in: "b" in: "a", min: 1; inner { max: 3 } }]; int32 c = 3 [(rule).inner.min = 1, (rule).inner.max = 2]; int32 d = 4 [(rule) = { in: ["x"] }]; }'
  answers: {"normalize=false": [1, 54, "3007ee77-cbf8-6687-7dc7-c1ecd0a507ad"], "normalize=true": [1, 54, "3007ee77-cbf8-6687-7dc7-c1ecd0a507ad"]}
