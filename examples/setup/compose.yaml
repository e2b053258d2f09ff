# Build the image first, in the project's root: docker build -f docker/Dockerfile -t millstream .
# `docker compose up --wait` returns when the file is applied.
services:
  kafka:
    image: millstream
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    stop_grace_period: 120s
    environment: {KAFKA_SETUP_FILE: /setup/millstream.yaml}
    volumes: ["./millstream.yaml:/setup/millstream.yaml:ro"]
