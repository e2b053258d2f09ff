"""The messages of a topic: search, live view, downloads and sending."""
