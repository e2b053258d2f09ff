"""How a node keeps its event loop responsive: background tasks, slices, limits, and one callback per iteration."""
