"""What a node and the client share beyond `protocol`: Millstream's own JSON in requests, and builders of requests.

Commands use these modules without loading the broker, so import each one by itself.
"""
