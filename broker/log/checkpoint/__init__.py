"""Checkpoints, which record how far each log is on the disk."""
