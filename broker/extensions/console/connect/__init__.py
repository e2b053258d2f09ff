"""The pages about the connectors of Kafka Connect."""
