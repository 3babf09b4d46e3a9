"""What swarmctl does on the user's machine for each file or line of a project, counted in function calls."""

import cProfile

import pytest
import yaml

from swarm_agent.cli.projects.stack_name import find_declared_name
from swarm_agent.images.builds.context import compute_context_digest
from swarm_agent.images.builds.staging import stage_contexts
from swarm_agent.shared.own_files import OwnFiles

COUNT = 100


def count_calls(work):
    """Calls within libraries count too, because pathlib and PyYAML can make most of them."""
    with cProfile.Profile() as profile:
        work()
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize(("has_inventory", "limit"), [(False, 80), (True, 110)])
def test_calls_for_each_file_of_a_build_context(tmp_path, has_inventory, limit):
    folder, own = tmp_path / "node_modules/a/lib/b", OwnFiles(playbooks=str(tmp_path))
    folder.mkdir(parents=True)
    if has_inventory:
        (tmp_path / "hosts.ini").write_text("[managers]\nm1 ansible_host=192.0.2.1\n")

    def prepare():
        with stage_contexts({"Context": str(tmp_path)}, own, lambda _names: None) as staged:
            assert (staged["Context"] != str(tmp_path)) == has_inventory
            assert compute_context_digest(tmp_path, None)

    prepare()
    fixed = count_calls(prepare)
    for number in range(COUNT):
        (folder / f"{number}.js").write_text("x")
    assert (count_calls(prepare) - fixed) / COUNT < limit


@pytest.mark.skipif(not yaml.__with_libyaml__, reason="PyYAML was built without libyaml")
def test_calls_for_each_line_before_the_name_of_a_stack():
    text = "".join(f"x-{number}: value\n" for number in range(COUNT)) + "name: shop\n"
    assert find_declared_name([text]) == "shop"
    assert count_calls(lambda: find_declared_name([text])) / COUNT < 30
