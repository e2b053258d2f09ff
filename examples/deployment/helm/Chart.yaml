apiVersion: v2
name: millstream
description: A cluster of Millstream nodes, which Kafka clients can use
type: application
version: 0.9.1-dev
appVersion: "0.9.1-dev"
kubeVersion: ">=1.28.0-0"
