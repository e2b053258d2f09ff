"""The admin port: health checks, metrics and the console over HTTP.

It is off unless `admin.port` is set, and nothing of this package is imported then. Counting starts with the node. The
modules of the metrics and of the console are imported for the first request.
"""
