"""The `millstream` command line: `serve` and the client tools, which use a small blocking Kafka client.

Read `app.py` and `commands.py` first. Most commands have a module with their name, such as `topics.py`. They share
`options.py` and `output.py`. CONTRIBUTING.md shows how to add a command.
"""
