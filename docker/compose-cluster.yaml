# Three nodes. Other containers connect to kafka-1:29092, kafka-2:29092 and kafka-3:29092; clients on the host to
# 127.0.0.1:9092, 127.0.0.1:9093 and 127.0.0.1:9094. Their consoles are at http://127.0.0.1:9644 to 9646.
#   docker compose -f docker/compose-cluster.yaml up --build
# On one machine, this only shows how a cluster works. To use several cores, take compose.yaml.
x-node: &node
  build:
    context: ..
    dockerfile: docker/Dockerfile
  image: millstream
  restart: unless-stopped
  # By default, Docker kills a node after 10 s, even while it hands over or closes its logs.
  stop_grace_period: 120s
x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:29093,2@kafka-2:29093,3@kafka-3:29093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_LISTENERS: PLAINTEXT://0.0.0.0:29092,CONTROLLER://0.0.0.0:29093,PLAINTEXT_HOST://0.0.0.0:9092
  KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "3"
  KAFKA_MIN_INSYNC_REPLICAS: "2"
services:
  kafka-1:
    <<: *node
    hostname: kafka-1
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: "1"
      KAFKA_ADMIN_PORT: "9644"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:29092,PLAINTEXT_HOST://127.0.0.1:9092
    volumes: ["data-1:/data"]
  kafka-2:
    <<: *node
    hostname: kafka-2
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9645"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: "2"
      KAFKA_ADMIN_PORT: "9645"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-2:29092,PLAINTEXT_HOST://127.0.0.1:9093
    volumes: ["data-2:/data"]
  kafka-3:
    <<: *node
    hostname: kafka-3
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9646"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: "3"
      KAFKA_ADMIN_PORT: "9646"
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-3:29092,PLAINTEXT_HOST://127.0.0.1:9094
    volumes: ["data-3:/data"]
volumes:
  data-1:
  data-2:
  data-3:
