# Input that a release accepted, with the result that its author meant. A result changes only if it is wrong.
# `by` names the releases that gave this result, by number or date as in the changelog.
# `warning` is a part of today's warning. Without it, there must be none.

# A file's text and the values of its records, with `produce --file` and as first records.
records:
  list-in-jsonl: {by: [2026-12-28, 0.5.0], file: r.jsonl, text: "[{}, {}]\n", values: ['[{}, {}]']}
  blank-in-text: {by: [2026-12-28, 0.5.0], file: r.txt, text: "a\n\nb\n", values: [a, '', b]}
  blank-in-json: {by: [0.5.0], file: r.txt, text: "{}\n\n{}\n", values: ['{}', '{}'], warning: 'line 2: skipped'}
  blank-at-end: {by: [0.5.0], file: r.txt, text: "a\n\n", values: [a], warning: 'line 2: skipped'}
  broken-json-alone: {by: [2026-12-28], file: r.txt, text: "{\"id\": 1,\n", values: ['{"id": 1,']}
  broken-json-last: {by: [2026-12-28], file: r.txt, text: "{}\n{\n", values: ['{}', '{']}
  broken-json-between: {by: [2026-12-28, 0.5.0], file: r.txt, text: "{}\n{\n{}\n", values: ['{}', '{', '{}']}
  log-lines: {by: [2026-12-28, 0.5.0], file: r.log, text: "[1] a\n  b\n", values: ['[1] a', '  b']}
  hive-columns: {by: [2026-12-28], file: r.txt, text: "Obj\x01a\n", values: ["Obj\x01a"]}
  windows: {by: [2026-12-28, 0.5.0], file: r.csv, text: "\uFEFF1,\"a, b\"\r\n2,c\r\n", values: ['1,"a, b"', '2,c']}
  unquoted-tsv: {by: [0.5.0], file: r.tsv, text: "1\t\"Al\n2\tb\n3\t12\"\n", values: ["1\t\"Al", "2\tb", "3\t12\""], warning: stray quotation marks}
  inches: {by: [2026-12-28, 0.5.0], file: r.csv, text: "nail,5\"\nbolt,7\"\n", values: ['nail,5"', 'bolt,7"']}

# A command line, or a set-up file to apply. Afterwards, the output of the command `then` has each text of `shows`.
commands:
  quoted-dollar:
    by: [2026-12-28]
    setup: "groups: {'$SYS-bridge': {settings: {consumer.session.timeout.ms: 50001}}}"
    then: configs describe group $SYS-bridge
    shows: ['50001']
  plain-dollar:
    by: [2026-12-28]
    setup: "users: {$MQTT: {password: x}}"
    then: users list
    shows: [$MQTT]
    warning: environment variable
  event-hubs-group:
    by: [2026-12-28, 0.5.0]
    setup: "acls: [{allow: 'User:a', operations: read, groups: [$Default, Outer$INNER, 'a, b', 'c*']}]"
    then: acls list --principal User:a
    shows: [$Default, Outer$INNER, 'a, b', c*]
  host-name-beside-address:
    by: [2026-12-28]
    setup: "acls: [{allow: 'User:b', operations: read, topics: t, hosts: [localhost, 127.0.0.1]}]"
    then: acls list --principal User:b
    shows: [localhost, 127.0.0.1]
    warning: matches no client
  denied-host-name-beside-address:
    by: [2026-12-28]
    setup: "acls: [{deny: 'User:c', operations: read, topics: t, hosts: [localhost, 127.0.0.1]}]"
    then: acls list --principal User:c
    shows: [localhost, 127.0.0.1]
    warning: matches no client
  star-beside-prefix:
    by: [2026-12-28]
    setup: |
      acls:
        - {deny: 'User:d', operations: read, topics: private.*}
        - {deny: 'User:d', operations: read, topics: private., pattern: prefixed}
    then: acls list --principal User:d --topic private.mail
    shows: [prefixed]
    warning: no wildcard
  star-beside-wider-denial:
    by: [2026-12-28]
    setup: |
      acls:
        - {deny: 'User:f', operations: read, topics: private.*}
        - {deny: 'User:f', operations: all, topics: private, pattern: prefixed}
        - {deny: 'User:f', operations: read, groups: ['pay-*', '*']}
    then: acls list --principal User:f --topic private.mail
    shows: [prefixed]
    warning: no wildcard
  name-with-comma:
    by: [2026-12-28]
    setup: |
      acls:
        - allow: User:Doe, Jane
          operations: read
          groups: sales,eu
    then: acls list --group sales,eu
    shows: ['User:Doe, Jane']
    warning: brackets
  star-beside-default-quota:
    by: [2026-12-28]
    setup: "quotas: [{client: '*', producer_byte_rate: 900000001}, {client: <default>, producer_byte_rate: 900000002}]"
    then: quotas list
    shows: ['900000001', '900000002']
    warning: no wildcard
  hosts-in-a-command:
    by: [2026-12-28]
    run: kafka-acls --add --allow-principal User:e --allow-host localhost --allow-host 127.0.0.1 --topic t
    then: acls list --principal User:e
    shows: [localhost, 127.0.0.1]
    warning: matches no client
  group-principal:
    by: [2026-12-28, 0.5.0]
    run: acls create --allow Group:staff --consumer --topic t --group jobs-*
    then: acls list --principal Group:staff
    shows: [jobs-*]
  kafkas-options:
    by: [2026-12-28, 0.5.0]
    run: kafka-topics.sh --create --if-not-exists --topic made --partitions=2 --config retention.ms=7200000
    then: kafka-topics --describe --topic made
    shows: ['"partition": 1', '7200000']

# Settings that a node accepts. It warns that it ignores the first one.
settings:
  provider-without-tls: {by: [2026-12-28], lines: [ssl.provider=BCFIPS]}
  providers-without-tls: {by: [2026-12-28], lines: [security.providers=com.example.Creator]}
  fast-provider: {by: [2026-12-28], lines: [ssl.provider=Conscrypt, 'listeners=SSL://127.0.0.1:0']}
  no-certificates-to-check: {by: [2026-12-28], lines: [ssl.trustmanager.algorithm=Spiffe, 'listeners=SSL://127.0.0.1:0']}
  validator-without-oauth: {by: [2026-12-28], lines: [sasl.oauthbearer.jwt.validator.class=com.example.Strict]}
  option-of-a-validator: {by: [2026-12-28], lines: [sasl.oauthbearer.jwt.cache.size=10]}
  empty-limit: {by: [2026-12-28], lines: [log.message.timestamp.difference.max.ms=]}
  zookeeper: {by: [2026-12-28, 0.5.0], lines: ['zookeeper.connect=127.0.0.1:2181']}

# Values of KAFKA_CREATE_TOPICS.
topic_lists:
  dashes: {by: [2026-12-28], text: 'a:1:1,--b:1:1', topics: [a, --b]}
  option: {by: [0.5.0], text: 'a:1:1 --config retention.ms=1,b', topics: [a, b]}
