"""Scripted tests of leaders, followers and the connections between them."""
