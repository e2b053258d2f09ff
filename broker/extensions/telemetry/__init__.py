"""Metrics that clients send about themselves (KIP-714), forwarded to an OpenTelemetry collector.

Imported only if `telemetry.otlp.endpoint` is set. Otherwise the node does not advertise the two APIs.
"""
