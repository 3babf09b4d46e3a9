"""Compose files as specs: what each field becomes, how files are put together, and how faults are reported."""

from __future__ import annotations

import base64
import textwrap
from typing import Any

import msgspec
import pytest

from swarm_agent.stacks.compose.sources import FilesNeeded, Sources
from swarm_agent.stacks.compose.stack import BadProject, Project, read_stack
from tests.lib.optional import unwrap


def read(
    text: str,
    *overrides: str,
    profiles: tuple[str, ...] = (),
    env: dict[str, str] | None = None,
    **files: str | None,
) -> Project:
    """``files``: further ones in the folder /app; ``_`` stands for a dot."""
    compose = {f"/app/{i}.yml": textwrap.dedent(part).encode() for i, part in enumerate((text, *overrides))}
    others = {
        f"/app/{name.replace('_', '.')}": None if data is None else textwrap.dedent(data).encode()
        for name, data in files.items()
    }
    sources = Sources(
        files=tuple(compose), contents={**compose, **others}, environment=env or {}, profiles=profiles
    )
    return read_stack(sources, "shop")


def as_json(spec: msgspec.Struct) -> dict[str, Any]:
    found: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(spec))
    return found


def web(fields: str, top: str = "", **more: Any) -> dict[str, Any]:
    """The spec of a service with an image and these fields, as JSON."""
    text = f"services:\n  web:\n    image: nginx\n{textwrap.indent(textwrap.dedent(fields), '    ')}\n{textwrap.dedent(top)}"
    spec: dict[str, Any] = as_json(read(text, **more).spec.services[0])
    return spec


def ctr(fields: str, top: str = "", **more: Any) -> dict[str, Any]:
    found: dict[str, Any] = web(fields, top, **more)["TaskTemplate"]["ContainerSpec"]
    return found


def faults(text: str, *overrides: str, **more: Any) -> list[str]:
    with pytest.raises(BadProject) as caught:
        read(text, *overrides, **more)
    return [str(remark) for remark in caught.value.remarks]


# --- services ----------------------------------------------------------------------------------------------------------
def test_names_and_labels_are_those_of_docker_stack_deploy() -> None:
    spec = web("deploy: {labels: {a: b}}\nlabels: [c=d]")
    assert spec["Name"] == "shop_web"
    assert spec["Labels"] == {
        "a": "b",
        "com.docker.stack.namespace": "shop",
        "com.docker.stack.image": "nginx",
    }
    assert spec["TaskTemplate"]["ContainerSpec"]["Labels"] == {"c": "d", "com.docker.stack.namespace": "shop"}
    assert spec["TaskTemplate"]["Networks"] == [{"Target": "shop_default", "Aliases": ["web"]}]


@pytest.mark.parametrize(
    ("fields", "key", "expected"),
    [
        ("command: echo 'a b'", "Args", ["echo", "a b"]),
        ("entrypoint: [sh, -c]", "Command", ["sh", "-c"]),
        ("environment: {B: 2, A: x, T: true}", "Env", ["A=x", "B=2", "T=true"]),
        ("environment: [A=x=y, HERE, GONE]", "Env", ["A=x=y", "GONE", "HERE=home"]),
        ("healthcheck: {test: 'curl -f localhost', interval: 1m30s}", "Healthcheck", {"Test": ["CMD-SHELL", "curl -f localhost"], "Interval": 90_000_000_000}),
        ("healthcheck: {disable: true}", "Healthcheck", {"Test": ["NONE"]}),
        ("extra_hosts: ['a:1.2.3.4', 'b=::1']", "Hosts", ["1.2.3.4 a", "::1 b"]),
        ("extra_hosts: {a: [1.2.3.4, 1.2.3.5]}", "Hosts", ["1.2.3.4 a", "1.2.3.5 a"]),
        ("dns: 9.9.9.9\ndns_search: [a, b]", "DNSConfig", {"Nameservers": ["9.9.9.9"], "Search": ["a", "b"]}),
        ("cap_add: [net_admin, ALL]\ncap_drop: [CAP_CHOWN]", "CapabilityAdd", ["ALL"]),
        ("ulimits: {nofile: {soft: 1, hard: 2}, nproc: 3}", "Ulimits", [{"Name": "nofile", "Soft": 1, "Hard": 2}, {"Name": "nproc", "Soft": 3, "Hard": 3}]),
        ("sysctls: [net.core.somaxconn=1024]", "Sysctls", {"net.core.somaxconn": "1024"}),
        ("security_opt: ['no-new-privileges:true']", "Privileges", {"NoNewPrivileges": True}),
        ("stop_grace_period: 30s", "StopGracePeriod", 30_000_000_000),
        ("init: yes", "Init", True),
    ],
)  # fmt: skip
def test_fields_of_the_container(fields: str, key: str, expected: object) -> None:
    assert ctr(fields, env={"HERE": "home"})[key] == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("data:/var", {"Type": "volume", "Source": "shop_data", "Target": "/var", "VolumeOptions": {"Labels": {"com.docker.stack.namespace": "shop"}}}),
        ("old:/var:ro", {"Type": "volume", "Source": "older", "Target": "/var", "ReadOnly": True, "VolumeOptions": {}}),
        ("/var", {"Type": "volume", "Target": "/var"}),
        ("./site:/srv:ro,rslave", {"Type": "bind", "Source": "/app/site", "Target": "/srv", "ReadOnly": True, "BindOptions": {"Propagation": "rslave"}}),
        ("~/x:/y", {"Type": "bind", "Source": "/root/x", "Target": "/y"}),
        ("{type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 01777}}", {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o1777}}),
    ],
)  # fmt: skip
def test_mounts(text: str, expected: object) -> None:
    top = "volumes: {data: , old: {external: true, name: older}}"
    assert ctr(f"volumes:\n- {text}", top, env={"HOME": "/root"})["Mounts"] == [expected]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("80", [(80, None, "tcp")]),
        ("8080:80", [(80, 8080, "tcp")]),
        ("53:53/udp", [(53, 53, "udp")]),
        ("8000-8001:80-81", [(80, 8000, "tcp"), (81, 8001, "tcp")]),
        ("{target: 80, published: '8080'}", [(80, 8080, "tcp")]),
    ],
)
def test_ports(text: str, expected: object) -> None:
    ports = web(f"ports:\n- {text}")["EndpointSpec"]["Ports"]
    assert [(p["TargetPort"], p.get("PublishedPort"), p["Protocol"]) for p in ports] == expected


def test_a_port_at_one_address_is_served_there_alone() -> None:
    assert web("ports: ['127.0.0.1:80:80']")["Labels"]["swarm-agent.publish.addresses"] == "127.0.0.1"


def test_dependencies_are_waited_for() -> None:
    text = """
        services:
          web: {image: a, depends_on: [db]}
          db: {image: a, depends_on: {migrate: {condition: service_completed_successfully}, gone: {condition: service_started, required: false}}}
          migrate: {image: a, deploy: {mode: replicated-job}}
        """
    labels = [spec.labels.get("swarm-agent.depends-on") for spec in read(text).spec.services]
    assert labels == ["db:started", "migrate:completed", None]


def test_limits_of_single_containers_count_where_deploy_has_none() -> None:
    resources = web(
        "mem_limit: 1g\ncpus: 0.5\nmemswap_limit: 2g\ndeploy: {resources: {limits: {memory: 512M}}}"
    )
    assert resources["TaskTemplate"]["Resources"] == {
        "Limits": {"MemoryBytes": 512 << 20, "NanoCPUs": 500_000_000},
        "SwapBytes": 1536 << 20,
    }


def test_jobs_run_on_their_schedule_or_when_somebody_starts_them() -> None:
    text = """
        jobs:
          report: {image: a, triggers: {schedule: [{cron: 0 3 * * *, timezone: Europe/Paris}]}}
          reset: {image: a, triggers: {manual: true}}
        """
    report, reset = read(text).spec.services
    assert report.mode.replicated_job is not None
    assert report.labels["swarm-agent.schedule"] == "0 3 * * *"
    assert report.labels["swarm-agent.schedule.timezone"] == "Europe/Paris"
    assert reset.labels["swarm-agent.schedule"] == "@manual"


# --- the other sections --------------------------------------------------------------------------------------------------
def test_only_networks_that_services_use_are_created() -> None:
    text = """
        services: {web: {image: a, networks: {front: {aliases: [www]}, out: }}}
        networks: {front: {driver_opts: {mtu: 1400}, ipam: {config: [{subnet: 10.9.0.0/24}]}}, back: , out: {external: true}}
        """
    stack = read(text)
    assert [network.name for network in stack.spec.networks] == ["shop_front"]
    assert as_json(stack.spec.networks[0])["IPAM"] == {
        "Driver": "default",
        "Config": [{"Subnet": "10.9.0.0/24"}],
    }
    attached = stack.spec.services[0].task_template.networks or ()
    assert [(n.target, n.aliases) for n in attached] == [("out", ("web",)), ("shop_front", ("www", "web"))]


def test_contents_come_from_files_variables_and_the_text_itself() -> None:
    text = """
        services: {web: {image: a, secrets: [key], configs: [{source: site, target: /etc/site, mode: 0440}]}}
        secrets: {key: {environment: KEY}}
        configs: {site: {content: "listen ${PORT}"}, other: {file: other.txt}}
        """
    stack = read(text, env={"KEY": "s3cret", "PORT": "80"}, other_txt="x")
    given = [spec.data or "" for spec in stack.spec.secrets] + [
        spec.data or "" for spec in stack.spec.configs
    ]
    assert [base64.b64decode(data) for data in given] == [b"s3cret", b"listen 80", b"x"]
    container = as_json(stack.spec.services[0])["TaskTemplate"]["ContainerSpec"]
    assert container["Secrets"] == [
        {"File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}, "SecretName": "shop_key"}
    ]
    assert container["Configs"][0]["File"] == {"Name": "/etc/site", "UID": "0", "GID": "0", "Mode": 0o440}


# --- several files -------------------------------------------------------------------------------------------------------
def test_a_later_file_changes_an_earlier_one() -> None:
    base = """
        services:
          web:
            image: a
            command: [one, two]
            environment: [A=1, B=2]
            ports: ["80:80"]
            volumes: [x:/data]
            dns: [1.1.1.1]
        volumes: {x: , y: }
        """
    over = """
        services:
          web:
            command: [three]
            environment: {B: "3"}
            ports: !override ["81:81"]
            volumes: [y:/data]
            dns: [1.1.1.1, 8.8.8.8]
            image: !reset
          other: {image: c}
        """
    again = "services: {web: {image: b}}"
    spec = as_json(read(base, over, again).spec.services[0])
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert (container["Image"], container["Args"], container["Env"]) == ("b", ["three"], ["A=1", "B=3"])
    assert [port["TargetPort"] for port in spec["EndpointSpec"]["Ports"]] == [81]
    assert [mount["Source"] for mount in container["Mounts"]] == ["shop_y"]
    assert container["DNSConfig"]["Nameservers"] == ["1.1.1.1", "8.8.8.8"]


def test_extends() -> None:
    text = """
        services:
          web: {extends: {file: base.yml, service: common}, environment: {A: "2"}}
          worker: {extends: web, command: work}
        """
    base = "services: {common: {image: a, env_file: common.env, environment: {A: 1, B: 1}}}"
    stack = read(text, base_yml=base, common_env="C=1")
    envs = [unwrap(spec.task_template.container_spec).env for spec in stack.spec.services]
    assert envs == [("A=2", "B=1", "C=1")] * 2


def test_extending_itself_is_an_error() -> None:
    assert "a extends b extends a" in faults("services: {a: {image: x, extends: b}, b: {extends: a}}")[0]


def test_include_has_its_own_folder_and_variables() -> None:
    main = "include: [db/compose.yml]\nservices: {web: {image: a, depends_on: [db]}}"
    sources = {
        "/app/0.yml": main.encode(),
        "/app/db/compose.yml": b"services: {db: {image: 'postgres:${TAG}', volumes: ['./data:/data']}}",
        "/app/db/.env": b"TAG=16 # the oldest\n",
    }
    stack = read_stack(Sources(files=("/app/0.yml",), contents=sources), "shop")
    db = next(spec for spec in stack.spec.services if spec.name == "shop_db").task_template.container_spec
    assert db is not None
    assert db.image == "postgres:16"
    assert (db.mounts or ())[0].source == "/app/db/data"


def test_profiles() -> None:
    text = "services: {web: {image: a}, debug: {image: a, profiles: [debug, all]}}"
    assert [spec.name for spec in read(text).spec.services] == ["shop_web"]
    assert len(read(text, profiles=("debug",)).spec.services) == 2
    assert len(read(text, env={"COMPOSE_PROFILES": "x,all"}).spec.services) == 2


def test_files_that_are_referred_to_are_asked_for() -> None:
    with pytest.raises(FilesNeeded) as caught:
        read(
            "services: {web: {image: a, env_file: [a.env, {path: b.env, required: false}]}}\nconfigs: {c: {file: ../c}}"
        )
    assert caught.value.paths == ("/app/a.env", "/app/b.env", "/c")


def test_a_file_that_does_not_exist_is_an_error_where_it_is_required() -> None:
    text = "services:\n  web:\n    image: a\n    env_file: [a.env, {path: b.env, required: false}]"
    assert faults(text, a_env=None, b_env=None) == [
        "/app/0.yml:4: services.web.env_file[0]: there is no file /app/a.env"
    ]


# --- faults --------------------------------------------------------------------------------------------------------------
def test_all_faults_are_reported_with_their_places() -> None:
    text = """\
        services:
          web:
            imagee: nginx
            deploy:
              replicas: many
            ports:
              - 80:x
          db:
            image: postgres
            networks: [back]
        """
    assert faults(text) == [
        (
            "/app/0.yml:7: services.web.ports: '80:x' is not a valid port: write target, published:target or "
            "address:published:target"
        ),
        "/app/0.yml:2: services.web.image: image is missing",
        "/app/0.yml:5: services.web.deploy.replicas: 'many' is not a whole number",
        "/app/0.yml:3: services.web.imagee: there is no such field; did you mean image",
        "/app/0.yml:10: services.db.networks: network back is not declared in the top-level section networks",
    ]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("services: [", "not valid YAML"),
        ("just text", "must be a YAML mapping"),
        ("services: {a: {image: x}, a: {image: y}}", "a is already defined in line 1"),
        ("services: {a: *b}", "this YAML alias has no anchor"),
        ("[" * 100, "nested more than 64 deep"),
        ("services: {a: {image: '${X'}}", "closing brace is missing"),
        ("services: {a: {image: '${X:?say which}'}}", "variable X needs a value: say which"),
        ("", "there is no service"),
    ],
)
def test_what_is_no_compose_file(text: str, said: str) -> None:
    assert said in faults(text)[0]


def test_aliases_cannot_fill_the_memory() -> None:
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{i}: &a{i} [{', '.join([f'*a{i - 1}'] * 10)}]" for i in range(1, 12)]
    assert "more than 200000 values" in faults("\n".join(lines))[0]


def test_what_a_swarm_cannot_do_is_said_with_its_line() -> None:
    stack = read("services:\n  web:\n    image: a\n    pid: host\n    privileged: true\n    attach: false")
    assert [(remark.line, remark.path) for remark in stack.warnings] == [
        (4, "services.web.pid"),
        (5, "services.web.privileged"),
    ]


def test_a_number_that_loses_its_form_is_pointed_out() -> None:
    stack = read("services: {web: {image: a, environment: {VERSION: 1.10, PORT: 80}}}")
    assert [remark.text for remark in stack.warnings] == [
        "YAML reads this value as a number or boolean and changes its spelling: put it in quotes"
    ]


def test_null_variable_gets_no_warning() -> None:
    assert not read("services: {web: {image: a, environment: {A: null, B: ~, C: }}}").warnings


def test_variables_without_a_value_in_env_files_are_pointed_out() -> None:
    text = "services: {web: {image: a, env_file: e_env}}".replace("e_env", "e.env")
    project = read(text, e_env="A=1\nPW=pa$word\nB='pa$word'\nC=${A}${D:-}\n")
    assert [str(warning) for warning in project.warnings] == [
        (
            "/app/e.env:2: PW: a variable in the value is not set and is replaced by an empty string; to "
            "keep the dollar sign, put the value in single quotes"
        )
    ]


def test_a_later_file_changes_an_included_service() -> None:
    project = read(
        "include: [sub.yml]\nservices: {web: {image: a}}",
        "services: {db: {image: 'b:2'}}",
        sub_yml="services: {db: {image: 'b:1', user: me}}",
        _env=None,
    )
    containers = {s.name: as_json(s)["TaskTemplate"]["ContainerSpec"] for s in project.spec.services}
    assert (containers["shop_db"]["Image"], containers["shop_db"]["User"]) == ("b:2", "me")


def test_both_forms_of_a_port_are_one_port() -> None:
    base = "services: {web: {image: a, ports: [{target: 80, published: 8080}]}}"
    spec = as_json(read(base, "services: {web: {ports: ['8080:80']}}").spec.services[0])
    assert len(spec["EndpointSpec"]["Ports"]) == 1


def test_override_replaces_health_check_command() -> None:
    """The Compose Specification lists it with ``command`` and ``entrypoint`` as not appended."""
    base = "services: {web: {image: a, healthcheck: {test: [CMD, one], retries: 2}}}"
    spec = as_json(read(base, "services: {web: {healthcheck: {test: [CMD, two]}}}").spec.services[0])
    assert spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] == {"Test": ["CMD", "two"], "Retries": 2}


def test_a_later_file_turns_a_health_check_off_or_on() -> None:
    base = "services: {web: {image: a, healthcheck: {test: x, interval: 1s}}}"
    spec = as_json(read(base, "services: {web: {healthcheck: {disable: true}}}").spec.services[0])
    assert spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] == {"Test": ["NONE"]}
    off = "services: {web: {image: a, healthcheck: {disable: true}}}"
    spec = as_json(read(off, "services: {web: {healthcheck: {test: [CMD, x]}}}").spec.services[0])
    assert spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] == {"Test": ["CMD", "x"]}


@pytest.mark.parametrize(
    "field", ["tmpfs: ['/t:mode=999']", "volumes: [{type: tmpfs, target: /t, tmpfs: {mode: '999'}}]"]
)
def test_a_mode_is_octal(field: str) -> None:
    found = faults(f"services: {{web: {{image: a, {field}}}}}")
    assert len(found) == 1
    assert "'999' is not a mode: write it in octal digits, like 1777" in found[0]
