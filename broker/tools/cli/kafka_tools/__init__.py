"""What commands do differently under the names of Kafka's tools: they wait, print and exit like those of Kafka 4.4.

The commands and their options stay the same. `invocation` says whether a command runs under such a name.
"""
