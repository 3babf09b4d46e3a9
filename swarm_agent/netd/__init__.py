"""The program that serves DNS while netd restarts. The manual and the collection run it by this name."""
