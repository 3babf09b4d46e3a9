"""Random stories of a site under steady writes, which check what becomes of its data."""
