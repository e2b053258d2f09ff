"""Scripted tests of disks, files, compaction and tiered storage in a cluster."""
