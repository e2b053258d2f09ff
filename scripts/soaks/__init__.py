"""Tests that run for minutes or hours. `scripts/soak NAME` runs the module with this name."""
