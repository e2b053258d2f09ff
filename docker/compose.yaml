# One broker. Other containers connect to kafka:29092, clients on the host to 127.0.0.1:9092. The console is at
# http://127.0.0.1:9644.
#   docker compose -f docker/compose.yaml up --build
# To use four cores, set KAFKA_PROCESSES: "4", the ports "127.0.0.1:9092-9095:9092-9095" and mem_limit: 512m.
services:
  kafka:
    build:
      context: ..
      dockerfile: docker/Dockerfile
    image: millstream
    hostname: kafka
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9644:9644"
    environment:
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:29092,PLAINTEXT_HOST://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_NUM_PARTITIONS: "8"
    volumes:
      - data:/data
    mem_limit: 256m
    restart: unless-stopped
    # By default, Docker kills a node after 10 s, even while it hands over or closes its logs.
    stop_grace_period: 120s
volumes:
  data:
