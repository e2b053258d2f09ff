"""Programs that start brokers or talk to them: the command line, the benchmark, and clusters for tests.

Neither the broker nor its extensions import them.
"""
