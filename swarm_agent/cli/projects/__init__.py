"""The project file, with which a directory remembers its swarm and its stack."""
