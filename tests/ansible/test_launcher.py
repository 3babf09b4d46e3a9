"""The modules that only ask run through Ansible's own machinery, without its library on the host."""

import asyncio
import base64
import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret
from ansible_collections.swarm.cluster.plugins.module_utils import _service_module
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling
from ansible_collections.swarm.cluster.plugins.modules import swarm_launcher
from ansible_collections.swarm.cluster.plugins.plugin_utils import asking

from devtools import reference
from swarm_agent.core.objects import features
from swarm_agent.declarations.options import ServiceOptions
from tests.ansible import test_outcomes
from tests.ansible.fake_hosts import run_playbook
from tests.ansible.in_process import Modules
from tests.lib.ansible_modules import run_module
from tests.lib.sim_cluster import simulation
from tests.unit.core.api.backend_double import play, skip_monitoring

KINDS = ("service", "secret", "config", "network")
WEB = {"name": "web", "image": "web:1", "resolve_image": "never", "replicas": 0, "wait_timeout": 20}
PASSWORD = "hunter-2-of-the-vault"
HOSTS = f"one\ntwo\n[all:vars]\nansible_connection=local\nansible_python_interpreter={sys.executable}\n"
PLAY = """
- hosts: one
  gather_facts: false
  module_defaults:
    group/swarm.cluster.cluster: {timeout: 30}
    group/swarm.cluster.owned: {owner: shop}
  environment: {SWARM_AGENT_SOCKET: "{{ api }}", FOLDER: "{{ playbook_dir }}"}
  vars:
    password: !vault VAULT
  tasks:
    - swarm.cluster.swarm_secret: {name: key, data: "{{ password }}"}
      delegate_to: two
    - swarm.cluster.swarm_config: {name: site, data_src: $FOLDER/web.env}
      async: 60
      poll: 1
    - swarm.cluster.swarm_service:
        {name: web, image: "web:1", resolve_image: never, replicas: 0, env_files: [$FOLDER/web.env],
         env: {PIN: 007}, secrets: [{secret_name: key}], wait_timeout: 20}
    - swarm.cluster.swarm_service: {name: web, replicas: 2}
      check_mode: true
      diff: true
    - swarm.cluster.swarm_secret: {name: "a b", data: "{{ password }}"}
      ignore_errors: true
"""


def describe(options):
    keys = ("type", "elements", "choices", "default", "required", "aliases")
    return {
        name: [*(one.get(key) for key in keys), describe(one.get("options") or one.get("suboptions") or {})]
        for name, one in options.items()
    }


@pytest.mark.parametrize("kind", KINDS)
def test_documentation_has_the_options_that_the_action_validates(kind):
    documented = reference.documentation(Path(swarm_launcher.__file__).with_name(f"swarm_{kind}.py"))
    assert describe(documented["options"]) == describe(asking.build_argument_spec(kind))


def test_agent_knows_every_option_of_a_service():
    assert {*_service_module._SENT, "resolve_image"} == set(ServiceOptions.__struct_fields__)


async def run_beside_controllers(home, function, *arguments, **settings):
    running = asyncio.create_task(asyncio.to_thread(function, *arguments, **settings))
    while not (await asyncio.wait([running], timeout=0.2))[0]:
        home.backend.settle()
    return running.result()


def launch(folder, kind, **options):
    """Run the launcher as Ansible does, in a Python that has only its standard library."""
    request = asking.build_request(kind, options, check_mode=False, diff=False)
    marker = "<<INCLUDE_ANSIBLE_MODULE_JSON_ARGS>>"
    text = (
        Path(swarm_launcher.__file__).read_text().replace(marker, json.dumps(asking.pack_arguments(request)))
    )
    done = subprocess.run(
        [sys.executable, "-SE"], input=text, text=True, capture_output=True, cwd=folder, check=False
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout), len(text)


@pytest.mark.slow
def test_host_needs_only_the_standard_library_and_ignores_its_working_directory(
    tmp_path, capsys, monkeypatch
):
    skip_monitoring(monkeypatch)
    (tmp_path / "json.py").write_text("raise SystemExit(3)")
    tasks = [("service", WEB), ("service", {"name": "web", "state": "stopped", "wait": False})]
    tasks += [("network", {"name": "net"}), ("secret", {"name": "key", "data": "a", "owner": "shop"})]

    async def story(home):
        Modules(home, capsys)
        for kind, options in tasks:
            result, size = await run_beside_controllers(
                home, launch, tmp_path, kind, socket=home.path, **options
            )
            assert (result.get("msg"), size < 50_000) == (None, True)

    play(tmp_path, story)


@pytest.mark.slow
@pytest.mark.parametrize("pipelining", ["true", "false"])
def test_playbook(tmp_path, capsys, monkeypatch, pipelining):
    skip_monitoring(monkeypatch)
    secret = VaultSecret(b"key")
    vault = VaultLib([("default", secret)]).encrypt(PASSWORD, secret).decode()
    (tmp_path / "play.yml").write_text(PLAY.replace("VAULT", json.dumps(vault)))
    (tmp_path / "key").write_text("key")
    (tmp_path / "web.env").write_text("A=é\r\n", encoding="utf-8-sig")
    settings = {"ANSIBLE_PIPELINING": pipelining, "ANSIBLE_REMOTE_TMP": str(tmp_path / "tmp")}
    settings["ANSIBLE_ASYNC_DIR"] = str(tmp_path / "async")

    async def story(home):
        Modules(home, capsys)
        words = ("play.yml", "-vvv", "--vault-password-file=key", "-e", f"api={home.path}")
        done = await run_beside_controllers(home, run_playbook, tmp_path, HOSTS, *words, **settings)
        assert "ok=5 changed=4 unreachable=0 failed=0 skipped=0 rescued=0 ignored=1" in done.output
        assert PASSWORD not in done.output
        assert "env.PIN: put the value in quotes" in done.output
        assert '+ "Replicas": 2' in done.output
        spec = (await home.get("/services/web"))["Spec"]
        assert (spec["TaskTemplate"]["ContainerSpec"]["Env"], spec["Mode"]["Replicated"]["Replicas"]) == (
            ["A=é", "PIN=7"],
            0,
        )
        assert PASSWORD.encode() in [one.data for one in home.backend.store.contents.all()]
        record = (await home.get("/configs/swarm-workloads-shop"))["Spec"]["Data"]
        assert [row[1] for row in json.loads(base64.b64decode(record))["objects"]] == ["site", "key", "web"]

    play(tmp_path, story)


def test_env_file_must_be_utf_8(tmp_path):
    (tmp_path / "a.env").write_text("A=1", encoding="utf-16-le")
    with pytest.raises(_service_module.Invalid, match=r"a\.env.*save the file as UTF-8"):
        _service_module._read_env_file(0, str(tmp_path / "a.env"))


@pytest.mark.slow
def test_tasks_work_on_a_follower_at_the_previous_level(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(asyncio, "to_thread", test_outcomes.call_without_thread)
    tasks = {
        "swarm_network": {"name": "net"},
        "swarm_secret": {"name": "key", "data": "first"},
        "swarm_config": {"name": "site", "data": "second"},
        "swarm_service": WEB | {"replicas": 1, "networks": ["net"], "secrets": [{"secret_name": "key"}]},
    }
    with simulation(1) as sim:
        sim.cluster.feature_level = features.PREVIOUS
        sim.run(sim.cluster.start(2, 0))
        swarm = test_outcomes.Swarm(sim, None)
        swarm.cluster = next(one for one in sim.cluster.hosts.values() if one is not sim.cluster.leader())
        monkeypatch.setattr(Client, "exchange", lambda _client, *request: swarm.exchange(*request))
        monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=sim.loop.time, sleep=swarm.sleep))
        for module, options in tasks.items():
            for check, changed in ((True, True), (False, True), (False, False)):
                result = run_module(capsys, str(tmp_path / "unused"), module, check=check, **options)
                assert (result.get("msg"), result["changed"]) == (None, changed), (module, check)
        assert sim.cluster.store.feature_level == features.PREVIOUS
