"""Alias of ``python -m devtools.hosts.demo``."""

import runpy

if __name__ == "__main__":
    runpy.run_module("devtools.hosts.demo", run_name="__main__")
