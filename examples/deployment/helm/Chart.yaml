apiVersion: v2
name: millstream
description: A cluster of Millstream nodes, which Kafka clients can use
type: application
version: 0.15.0
appVersion: "0.15.0"
kubeVersion: ">=1.28.0-0"
