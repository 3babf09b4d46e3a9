"""A project gives the same specs as the one file that `docker compose config` makes of it."""

import json
import os
import posixpath
import re
import subprocess

import msgspec
import pytest

from devtools.hosts.releases import fetch_compose
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import read_stack
from tests.unit.stacks.compose.generated_projects import FILES, VARIABLES, generate_env_files, generate_merges

pytestmark = pytest.mark.part("programs")
SEEDS = range(int(os.environ.get("SWARM_COMPOSE_SEEDS", "3")))
CASES = 300


def run_compose(folder, texts):
    for name, text in texts.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes(text.encode())
    files = [f"--file={name}" for name in FILES if name in texts]
    command = [fetch_compose(), "-p", "s", "--profile=on", *files, "config", "--format=json"]
    done = subprocess.run(command, cwd=folder, env=VARIABLES, capture_output=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr.decode()[-2000:]
    project = json.loads(done.stdout)
    for service in project["services"].values():
        service.pop("label_file", None)  # already applied
        service.get("build", {}).pop("dockerfile", None)  # always the default
    return json.dumps(project)


def flatten(value, path):
    """Yield the paths and values of a spec, without differences that have no effect."""
    if path.endswith((".Hosts", ".Constraints", ".CacheFrom")):
        value = sorted(set(value))
    elif (path.rpartition(".")[2], value) in (("Driver", "default"), ("permissions", "rwm")):
        return
    elif path.endswith(".depends-on"):
        value = sorted(value.split(", "))
    elif re.search(r"Secrets\.\d+\.File\.Name$", path):
        value = posixpath.join("/run/secrets", value)
    elif re.search(r"Mounts\.\d+\.Target$", path):
        value = posixpath.normpath(value)
    if isinstance(value, dict | list | tuple):
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from flatten(part, f"{path}.{key}")
    elif value or ".Labels." in path or "Opt" in path:
        yield path, value


def read_values(folder, texts):
    contents = {f"{folder}/{name}": text.encode() for name, text in texts.items()}
    sources = Sources(
        files=tuple(f"{folder}/{name}" for name in FILES if name in texts),
        contents={**contents, f"{folder}/sub/.env": None},
        environment=VARIABLES,
        profiles=("on",),
        build="all",
    )
    project = read_stack(sources, "s")
    found = {
        "services": {spec.name: spec for spec in project.spec.services},
        "networks": {spec.name: spec for spec in project.spec.networks},
        "builds": {build.service: build.options for build in project.builds},
        "devices": next(iter(project.fields.values())).reading.devices,
    }
    return dict(flatten(msgspec.to_builtins(found), ""))


def list_differences(folder, texts):
    theirs = read_values(folder, {FILES[0]: run_compose(folder, texts)})
    ours = read_values(folder, texts)
    assert len(theirs) > CASES
    paths = sorted(path for path in ours | theirs if ours.get(path) != theirs.get(path))
    return [f"{path}: {ours.get(path)!r}, but Compose has {theirs.get(path)!r}" for path in paths]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("generate", [generate_merges, generate_env_files])
def test_generated_project_is_read_as_by_compose(generate, seed, tmp_path):
    differences = list_differences(tmp_path, generate(seed, CASES))
    assert not differences, "\n".join([f"the files are in {tmp_path}", *differences])


PATHS = {
    FILES[0]: """
name: Notes
include: [sub/compose.yaml]
services:
  web:
    image: images.test/web
    ports: [{target: 80, published: 80, protocol: UDP, mode: Host}]
    volumes: [./a:/a, ../b:/b, data:/data, named:/named, media:/media, up:/up, fixed:/fixed, inner:/inner]
    environment: {A: a}
    pre_start: [{command: migrate --all, environment: [B=b]}, {image: images.test/seed, command: [seed]}]
volumes:
  data:
  named: {name: Other}
  media: {driver: local, driver_opts: {type: none, o: bind, device: ./media}}
  up: {driver: local, driver_opts: {type: none, o: bind, device: ../up/}}
  fixed: {driver: local, driver_opts: {type: none, o: bind, device: /srv}}
""",
    "sub/compose.yaml": "volumes: {inner: {driver: local, driver_opts: {type: none, o: bind, device: in}}}",
}


def test_mounts_lead_where_they_do_under_compose(tmp_path):
    """Compose's output is compared as it is, because our reader would repeat its own mistakes on it."""
    project, ours = json.loads(run_compose(tmp_path, PATHS)), read_values(tmp_path, PATHS)
    for number, mount in enumerate(project["services"]["web"]["volumes"]):
        volume = project["volumes"].get(mount["source"], {"name": mount["source"]})
        path = f".services.s_web.TaskTemplate.ContainerSpec.Mounts.{number}"
        source = ours.get(f"{path}.VolumeOptions.DriverConfig.Options.device", ours[f"{path}.Source"])
        assert source == volume.get("driver_opts", {}).get("device", volume["name"])


def test_steps_and_ports_are_read_as_by_compose(tmp_path):
    both = read_values(tmp_path, {FILES[0]: run_compose(tmp_path, PATHS)}), read_values(tmp_path, PATHS)
    theirs, ours = ({path: value for path, value in one.items() if ".Mounts." not in path} for one in both)
    assert ours == theirs
    assert ours[".services.s_web-pre-start.TaskTemplate.ContainerSpec.Env.1"] == "B=b"
