"""One module for each kind of operation on a volume: its plan, its steps and what its end changes."""
