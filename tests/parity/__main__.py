"""Records Docker Swarm's results in ``recordings`` again, which needs root.

python -m tests.parity [SCENARIO... | sequences]    # after you have changed a scenario
./run test-all cluster-parity                       # live, with 100 sequences of container commands
SWARM_PARITY_SEED=517 SWARM_PARITY_SEQUENCES=1 ./run test-all cluster-parity -k sequence
"""

import argparse
import tempfile
from pathlib import Path

from tests.parity import suite
from tests.parity.swarm import start_swarm

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("names", nargs="*", default=suite.RECORDED)
names = parser.parse_args().names
if unknown := set(names) - set(suite.RECORDED):
    parser.error(f"unknown: {', '.join(unknown)}; choose from {', '.join(suite.RECORDED)}")
with tempfile.TemporaryDirectory() as folder, start_swarm(Path(folder), ours=False) as hosts:
    for name in names:
        suite.save(suite.run(hosts, suite.RECORDED[name]))
