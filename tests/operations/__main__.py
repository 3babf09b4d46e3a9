"""Runs operations on hosts that stay afterwards. See tests/hosts.md."""

import argparse
import signal
import sys

from devtools.hosts.shell import Failure, say
from devtools.reservation import HostsInUse, reserve
from tests.operations import plan, runner
from tests.operations.lab import Lab

EXIT_UNFINISHED = 4
NEW_HELP = """replace the hosts and the logs, and install the latest release (upgraded in an early step),
the latest release for the whole run, or the commit"""


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.operations", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    run = commands.add_parser("run", help="run new steps, or else continue")
    run.add_argument("--new", choices=runner.STARTS, help=NEW_HELP)
    run.add_argument("--commit", default="", help="with --new, what stands for head (default: HEAD)")
    steps = run.add_mutually_exclusive_group()
    steps.add_argument("--seed", type=int, help="draw the steps")
    steps.add_argument("--steps", help="the steps, separated by spaces")
    run.add_argument("--count", type=int, default=70, help="the number of steps to draw (default 70)")
    run.add_argument("--minutes", type=float, default=180, help="start no step after this time (default 180)")
    run.add_argument("--leave-on", action="store_true", help="do not switch the hosts off at the end")
    commands.add_parser("off", help="switch the hosts off, and keep their disks")
    commands.add_parser("remove", help="remove the hosts")
    arguments = parser.parse_args()
    if arguments.command == "run" and arguments.count < 1:
        parser.error("--count must be at least 1")
    if arguments.command == "run" and arguments.new and arguments.seed is None and arguments.steps is None:
        parser.error("--new needs --seed or --steps")
    return arguments


def run_steps(lab, arguments):
    if arguments.new:
        plan.parse_steps(arguments.steps or "", runner.STARTS[arguments.new])  # before the hosts are removed
        runner.create_run(lab, arguments.new, arguments.commit)
    if not lab.state:
        raise Failure("there is no run to continue: add --new release --seed NUMBER")
    if arguments.seed is not None or arguments.steps is not None:
        runner.plan_steps(lab, seed=arguments.seed, count=arguments.count, words=arguments.steps)
    try:
        runner.Runner(lab).run(arguments.minutes)
    except KeyboardInterrupt:
        say("interrupted")
    finally:
        if not arguments.leave_on:
            lab.power_off()
    state = lab.state
    if state.violations:
        say(runner.describe_failure(state))
    say(f"Output and journals are in {lab.logs}.")
    continuation = "" if state.is_finished else "continue with `python -m tests.operations run`, or "
    say(f"The hosts are kept: {continuation}delete them with `python -m tests.operations remove`.")
    say(f"{len(state.done)} steps done, {len(state.remaining)} remain, {len(state.violations)} violations")
    return 1 if state.violations else 0 if state.is_finished else EXIT_UNFINISHED


def main():
    arguments = parse_arguments()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    try:
        reserve()
        lab = Lab()
        if arguments.command == "run":
            return run_steps(lab, arguments)
        return lab.power_off() if arguments.command == "off" else lab.remove()
    except (Failure, HostsInUse, ValueError) as error:
        return f"error: {error}"


if __name__ == "__main__":
    sys.exit(main())
