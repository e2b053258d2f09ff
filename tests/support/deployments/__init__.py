"""Runs one workload under each file that we ship: the unit, the compose files and the Helm chart."""
