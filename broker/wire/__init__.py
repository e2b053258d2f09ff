"""What a node and the client share beyond `protocol`: our own JSON in requests, builders of requests, and retention.

Commands use these modules without loading the broker, so import each one by itself.
"""
