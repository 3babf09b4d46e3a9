"""The way to an agent on another host: one SSH login, or a Docker context, and the channels through it."""
