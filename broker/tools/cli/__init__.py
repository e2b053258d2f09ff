"""The `millstream` command line: `serve` and the client tools, which use a small blocking Kafka client."""
