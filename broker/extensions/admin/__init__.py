"""The admin port: health checks, metrics and the console over HTTP.

It is off unless `admin.port` is set. Only nodes for tests then import a part of this package, `health_checks.py`. If it
is set, appended records and commits are counted from the node's start. The modules of the metrics and of the console
are imported at their first request.

Read `admin_port.py` first, then `metrics.py`.
"""
