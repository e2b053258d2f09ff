"""Faults on demand: a node that was started for tests answers chosen requests with errors, late or not at all.

The setting `test.control.port` switches this on. Without it, a node does not import this package.
"""
