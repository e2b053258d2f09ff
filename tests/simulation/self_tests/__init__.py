"""Tests of the simulation itself: its clients, its event loop, its faults and its invariants."""
