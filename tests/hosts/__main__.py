"""Alias of ``python -m devtools.hosts``."""

import runpy

if __name__ == "__main__":
    runpy.run_module("devtools.hosts", run_name="__main__")
