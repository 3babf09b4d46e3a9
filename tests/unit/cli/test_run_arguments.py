"""Which words of ``swarmctl run`` belong to the user's command."""

import pytest

from swarm_agent.cli import arguments_parser


@pytest.mark.parametrize("command", ["wipe --env=testing", "flush --user a -w 4 --rm", "a --email -- -h"])
@pytest.mark.parametrize(
    "ours", ["-u me web", "web -u me", "web -Tu me", "web -ume", "web --use me --rm", "--user=me web --"]
)
def test_all_after_the_command_belongs_to_it(ours, command):
    parsed = arguments_parser("run").parse_args(f"run {ours} {command}".split())
    assert (parsed.service, parsed.user, parsed.env, parsed.words) == ("web", "me", None, command.split())
