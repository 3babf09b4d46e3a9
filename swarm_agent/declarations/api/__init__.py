"""The routes that declare an object: each fetches, builds, compares and writes."""
