"""Plans restores, and decides which data is back afterwards. Pure."""
