"""The `millstream` command line: `serve` and the client tools, which use a small blocking Kafka client.

Read `app.py` and `commands.py` first. The other modules here run a node, or are shared by all commands, as `options.py`
and `output.py` are. Each folder has one family of commands. CONTRIBUTING.md shows how to add a command.
"""
