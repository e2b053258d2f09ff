"""Reads and prints what people write: names, sizes, times, addresses, patterns, JSON, and their files.

Commands use these modules without loading the broker, so import each one by itself.
"""
