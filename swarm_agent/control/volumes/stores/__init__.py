"""Which data of services is backed up, and how several tasks share it."""
