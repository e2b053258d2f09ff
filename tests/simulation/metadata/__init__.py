"""Scripted tests of controllers, topics, settings, logins and health in a cluster."""
