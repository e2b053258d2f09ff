"""Tests that run the seeded scenarios, also with mutants. `scripts/soak` runs many more seeds."""
