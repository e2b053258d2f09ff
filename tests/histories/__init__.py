"""The history checker: real clients work against real nodes, and a model of a log judges. See README.md."""
