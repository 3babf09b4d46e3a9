"""swarm_program: where a host gets the agent's dependencies. Every index here is a local stand-in."""

import base64
import gzip
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
from ansible.errors import AnsibleActionFail
from ansible.module_utils.testing import patch_module_args
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.action import swarm_program as action
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _index,
    _kept_wheels,
    _pip_settings,
    _python,
    _wheels,
)
from ansible_collections.swarm.cluster.plugins.modules import swarm_program
from ansible_collections.swarm.cluster.plugins.plugin_utils import _dependencies
from packaging import tags

from devtools.hosts import pki
from devtools.hosts.package_index import IndexHandler, PackageIndex
from tests.lib.distribution import ROOT
from tests.lib.wheels import INSTALLER, write_installer, write_wheel

ALPHA, BETA = "alpha-1.0-py3-none-any.whl", "beta_lib-1.0-py3-none-any.whl"
TAGS = _wheels.list_tags((3, 11), "x86_64", "2.36")


def pin(*paths):
    project, version = paths[0].name.split("-")[:2]
    return _wheels.Pin(_wheels.normalize(project), version, [_wheels.hash_file(path) for path in paths])


@pytest.fixture(autouse=True)
def own_settings(monkeypatch):
    """This machine's indexes and proxies are hidden, and the default index is a closed port."""
    for name in os.environ:
        if name.startswith("PIP_") or name.lower().endswith(("_proxy", "_ca_bundle", "ssl_cert_file")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setattr(_pip_settings, "PYPI", "http://127.0.0.1:9/simple")
    monkeypatch.setattr(_index, "PATIENCE_S", 60)
    monkeypatch.setattr(_index, "MAX_DURATION_S", 60)
    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", lambda *_: None)  # slow


@pytest.fixture
def wheels(tmp_path):
    folder = tmp_path / "wheels"
    folder.mkdir()
    write_wheel(folder / ALPHA, {"alpha/__init__.py": ""})
    write_wheel(folder / BETA, {"beta.py": ""})
    return folder


def fetch(wheels, *urls, **access):
    pins = [pin(wheels / ALPHA), pin(wheels / BETA)]
    fetched, problems = _index.fetch(_index.IndexAccess(urls, **access), pins, TAGS)
    return sorted(fetched), "; ".join(problems)


def serve(wheels, respond=lambda _handler: False):
    """Return an index that leaves each request to ``respond`` first."""

    class Handler(IndexHandler):
        def do_GET(self):  # noqa: N802
            if not respond(self):
                super().do_GET()

    return PackageIndex("127.0.0.1", wheels, Handler)


def send(handler, status, headers=(), body=b""):
    handler.send_response(status)
    for name, value in dict(headers).items():
        handler.send_header(name, value)
    handler.end_headers()
    handler.wfile.write(body)
    return True


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        ((200, {}, b"other"), f"the SHA-256 of {BETA} does not match the lock file"),
        ((200, {"Content-Length": "999"}, b"PK"), "a response was truncated"),
        ((200, {"Content-Encoding": "gzip"}, b"plain"), "the request failed (error)"),
        ((401,), "HTTP status 401"),
        ((302, {"Location": f"/files/{BETA}"}), "HTTP status 302"),
        ((302, {"Location": "file:///dev/null"}), "HTTP status 302"),
    ],
)
def test_bad_response_loses_only_its_wheel(wheels, response, problem):
    with serve(wheels, lambda handler: handler.path.endswith(BETA) and send(handler, *response)) as index:
        assert fetch(wheels, index.url) == (["alpha"], f"{index.url.removesuffix('/simple')}: {problem}")


def test_silent_index_is_abandoned(wheels, monkeypatch):
    monkeypatch.setattr(_index, "PATIENCE_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        assert fetch(wheels, url) == ([], f"{url}: no response for 0.1 s")


def test_hanging_name_lookup_is_abandoned(wheels, monkeypatch):
    ended = threading.Event()
    monkeypatch.setattr(_index, "PATIENCE_S", 0.1)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: ended.wait() and [])
    assert fetch(wheels, "https://index.invalid") == ([], "https://index.invalid: no response for 0.1 s")
    ended.set()


@pytest.mark.parametrize(
    ("elapsed_s", "silent_s", "megabytes", "reason"),
    [
        (2.9, 2.9, 0, ""),
        (3.1, 3.1, 0, "no response for 3 s"),
        (3.5, 0, 0.5, "too slow (0.5 MB in 4 s)"),
        (10, 1, 20, ""),
        (4, 3.1, 20, "no response for 3 s"),
        (16, 0, 100, "too slow (100.0 MB in 16 s)"),
        (1, 0, 129, "the responses are too large"),
    ],
)
def test_slow_index_counts_as_failed(monkeypatch, elapsed_s, silent_s, megabytes, reason):
    monkeypatch.undo()
    assert _index.judge_progress(elapsed_s, silent_s, megabytes * 1e6) == reason


def test_password_goes_only_to_the_index(wheels):
    seen = {}

    def record(handler):
        seen[handler.server, handler.path] = handler.headers["Authorization"]

    def redirect(handler):
        record(handler)
        if handler.path.startswith("/old/"):
            return send(handler, 301, {"Location": handler.path.replace("/old/", "/simple/")})
        elsewhere = storage.url.removesuffix("/simple") + handler.path
        return handler.path.startswith("/files/") and send(handler, 302, {"Location": elsewhere})

    with serve(wheels, record) as storage, serve(wheels, redirect) as index:
        url = index.url.replace("//", "//me:p%40ss@").replace("/simple", "/old/")
        assert fetch(wheels, url) == (["alpha", "beta-lib"], "")
    login = "Basic " + base64.b64encode(b"me:p@ss").decode()
    assert {(server, header) for (server, _path), header in seen.items()} == {(index, login), (storage, None)}


@pytest.mark.parametrize(
    ("url", "proxy"),
    [
        ("http://me:secret@127.0.0.1:9/secret/", ""),
        ("http://me:secret/secret@127.0.0.1:9/", ""),
        ("http://me:secret@[127.0.0.1/", ""),
        ("http://127.0.0.1:9", "http:/me:secret@127.0.0.1:9"),
    ],
)
def test_problem_omits_credentials(wheels, url, proxy):
    fetched, problem = fetch(wheels, url, proxy=proxy)
    assert (fetched, "127.0.0.1" in problem, "secret" in problem) == ([], True, False)


@pytest.mark.parametrize("variable", ["http_proxy", "PIP_PROXY"])
def test_proxy_is_used(wheels, monkeypatch, variable):
    def forward(handler):
        handler.path = handler.path.removeprefix("http://127.0.0.1:9")

    with serve(wheels, forward) as proxy:
        monkeypatch.setenv(variable, proxy.url.removesuffix("/simple"))
        offer = {"urls": ["http://127.0.0.1:9/simple"], "is_final": True, "ca": ""}
        access = _index.choose_access(offer, _pip_settings.read())
        assert fetch(wheels, *access.urls, proxy=access.proxy) == (["alpha", "beta-lib"], "")


def test_private_ca_is_trusted_only_if_set(wheels, tmp_path):
    pki.make(tmp_path, "index.invalid", "127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "registry.pem", tmp_path / "registry-key.pem")
    index = serve(wheels)
    index.socket = context.wrap_socket(index.socket, server_side=True)
    url, ca = index.url.replace("http", "https"), str(tmp_path / "ca.pem")
    with index:
        assert "certificate verify failed" in fetch(wheels, url)[1]
        assert fetch(wheels, url, ca_path=ca)[1] == ""
        offer = _dependencies.offer_index(url, {"cert": ca}, is_offline=False)
        assert fetch(wheels, url, ca_text=offer["ca"])[1] == ""
        assert "cannot be loaded" in fetch(wheels, url, ca_path=ca + ".absent")[1]


def test_extra_index_with_compressed_pages_supplies_the_rest(wheels, tmp_path):
    def compress(handler):
        body = gzip.compress(handler.server.contents[handler.path])
        return "/simple/" in handler.path and send(handler, 200, {"Content-Encoding": "gzip"}, body)

    with serve(tmp_path) as empty, serve(wheels, compress) as index:
        assert fetch(wheels, empty.url, index.url) == (["alpha", "beta-lib"], "")


@pytest.mark.parametrize(("release", "machine"), [((3, 11), "x86_64"), ((3, 14), "aarch64")])
def test_tags_are_ordered_like_pips(release, machine):
    platforms, own = _wheels.list_platforms(machine, "2.36"), f"cp3{release[1]}"
    expected = [*tags.cpython_tags(release, [own], platforms), *tags.compatible_tags(release, own, platforms)]
    assert _wheels.list_tags(release, machine, "2.36") == list(map(str, expected))


def test_best_wheel_of_the_lock_file_is_chosen(tmp_path):
    best = "cp39-abi3-manylinux2014_x86_64.manylinux_2_28_x86_64"
    others = ["py3-none-any", "cp312-cp312-manylinux_2_28_x86_64", "cp311-cp311-manylinux_2_28_aarch64"]
    others += ["cp311-cp311-manylinux_2_39_x86_64", "cp311-cp311-musllinux_1_2_x86_64"]
    paths = [tmp_path / f"a-1-{tag}.whl" for tag in (best, *others, "cp311-cp311-manylinux_2_36_x86_64")]
    for path in paths:
        write_wheel(path, {})
    with serve(tmp_path) as index:
        fetched, _problems = _index.fetch(_index.IndexAccess([index.url]), [pin(*paths[:-1])], TAGS)
    assert fetched["a"].name == paths[0].name


@pytest.mark.parametrize(
    ("setting", "controller", "host", "expected"),
    [
        ("auto", {"index-url": "https://c", "extra-index-url": "file:///x https://d"}, {}, "c d"),
        ("auto", {"index-url": "https://c"}, {"index-url": "https://h"}, "h"),
        ("auto", {"index-url": "https://c"}, {"no-index": "true"}, ""),
        ("auto", {"no-index": "1"}, {"index-url": "https://h"}, ""),
        ("auto", {"index-url": "https://me:secret@c"}, {}, ""),
        ("auto", {"index-url": "https://c/?token=secret"}, {}, ""),
        ("auto", {"index-url": "http://localhost:3141"}, {}, ""),
        ("none", {"index-url": "https://c"}, {"index-url": "https://h"}, ""),
        ("https://named", {"no-index": "1"}, {"index-url": "https://h"}, "named"),
    ],
)
def test_index_follows_the_users_settings(setting, controller, host, expected):
    offer = _dependencies.offer_index(setting, controller, is_offline=False)
    assert "secret" not in json.dumps(offer)
    assert _index.choose_access(offer, host).urls == [f"https://{name}" for name in expected.split()]


def test_pip_settings_are_read_like_pip(tmp_path, monkeypatch):
    config = "[download]\nindex_url = https://b/%20\n[global]\nindex-url = https://a\nproxy = old\n"
    (tmp_path / "pip.conf").write_text(config)
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.setenv("PIP_PROXY", "new")
    assert _pip_settings.read().items() >= {"index-url": "https://b/%20", "proxy": "new"}.items()


@pytest.mark.parametrize("setting", ["secret.example.com", "ftp://me:secret@a", "https://a?secret", "False"])
def test_invalid_index_is_rejected(setting):
    with pytest.raises(AnsibleActionFail, match="swarm_agent_index must be auto") as caught:
        _dependencies.offer_index(setting, {}, is_offline=False)
    assert "secret" not in str(caught.value)


def test_lock_file_is_understood(tmp_path):
    pins, text = _dependencies.read_pins(ROOT / "requirements.lock"), (ROOT / "requirements.lock").read_text()
    assert sum(len(one.hashes) for one in pins[:-1]) == text.count("--hash")
    assert pins[-1].project == "installer"
    (tmp_path / "lock").write_text(f"--index-url https://index.invalid\n{text}")
    assert _dependencies.read_pins(tmp_path / "lock") is None


def write_lock(path, *wheels):
    pins = map(pin, wheels)
    path.write_text(
        "".join(f"{one.project}=={one.version} \\\n --hash=sha256:{one.hashes[0]}\n" for one in pins)
    )


class Host:
    """Runs the action plugin, with the module in this process and a directory in place of an index."""

    def __init__(self, root, wheels, capsys):
        self.root, self.wheels, self.capsys = root, wheels, capsys
        self.directory, self.source = root / "opt", root / "source"
        self.source.mkdir()
        self.release("1")

    def release(self, version, daemon="import alpha"):
        for old in self.source.iterdir():
            old.unlink()
        commands = "[console_scripts]\nswarm-agent = swarm_agent.daemon:main\n"
        files = {"swarm_agent/__init__.py": "", "swarm_agent/daemon.py": daemon}
        files[f"swarm_agent-{version}.dist-info/entry_points.txt"] = commands
        write_wheel(self.source / f"swarm_agent-{version}-py3-none-any.whl", files)
        write_lock(
            self.source / "requirements.lock",
            *(one for one in self.wheels.iterdir() if one.name != INSTALLER),
        )
        write_lock(self.root / "pip.lock", self.wheels / INSTALLER)

    def gather(self, *_arguments):
        self.calls.append("pip")
        return sorted(self.wheels.iterdir())

    def execute(self, module_args, task_vars):
        self.calls.append("module")
        with patch_module_args(module_args | {"_ansible_check_mode": self.check}), pytest.raises(SystemExit):
            swarm_program.main()
        result = json.loads(self.capsys.readouterr().out)
        result.pop("_ansible_new_secrets", None)  # as the controller does
        self.output += json.dumps(result)
        return result

    def transfer(self, local, remote):
        self.calls.append("upload")
        return shutil.copy(local, remote)

    def install(self, index="none", *, check=False, **arguments):
        self.calls, self.shown, self.output, self.check = [], [], "", check
        arguments |= {"source": str(self.source), "directory": str(self.directory), "index": index}
        shell = SimpleNamespace(tmpdir=None, join_path=os.path.join, remove=lambda path, recurse: path)
        plugin = object.__new__(action.ActionModule)
        vars(plugin).update(
            _task=SimpleNamespace(args=arguments, check_mode=check),
            _connection=SimpleNamespace(become=None, _shell=shell),
            _display=SimpleNamespace(display=self.shown.append),
            _execute_module=self.execute,
            _transfer_file=self.transfer,
            _low_level_execute_command=lambda path, sudoable: shutil.rmtree(path),
            get_shell_option=lambda _name: str(self.root / "tmp"),
        )
        result = plugin.run(task_vars={"inventory_hostname": "one"})
        assert not list(self.root.glob("tmp/*"))
        return result

    def count(self, *arguments, **options):
        """Install, and return how many packages were reused, fetched and uploaded."""
        result = self.install(*arguments, **options)
        assert not result.get("failed"), result["msg"]
        assert [call for call in self.calls if call != "pip"] == ["module", "upload", "module"]
        kept = (self.directory / _kept_wheels.STORE).iterdir()
        assert {one.name for one in kept} == {one.name for one in self.wheels.iterdir()}
        return tuple(result["packages"].values())

    def find(self, name):
        return next(self.directory.glob(f"current/lib/*/site-packages/{name}"))


@pytest.fixture
def host(tmp_path, wheels, capsys, monkeypatch):
    write_installer(wheels)
    monkeypatch.setattr(_dependencies, "PIP_LOCK", tmp_path / "pip.lock")
    host = Host(tmp_path, wheels, capsys)
    python = _python.AgentPython(sys.version_info[:2], os.path.realpath(sys.executable))
    host.deferred = []
    monkeypatch.setattr(
        swarm_program, "compile_in_background", lambda words: host.deferred.append(words) or True
    )
    monkeypatch.setattr(
        _python,
        "choose",
        lambda setting, *_: python._replace(path="" if setting == "portable" else python.path),
    )
    monkeypatch.setattr(action, "gather", host.gather)
    monkeypatch.setattr(ActionBase, "run", lambda *_: {})
    return host


@pytest.mark.slow
def test_fetched_packages_are_kept_for_upgrades_and_rollbacks(host, wheels):
    with serve(wheels) as index:
        assert host.count(index.url.replace("//", "//me:secret@")) == (0, 3, 0)
        assert ("pip" in host.calls, "secret" in host.output, host.shown) == (False, False, [])
        assert not host.install(index.url)["changed"]
        host.release("2")
        shutil.copytree(host.source, host.root / "second")
        assert host.count(index.url) == (3, 0, 0)
        host.release("3")
        assert (host.count(index.url), "pip" in host.calls) == ((3, 0, 0), False)
        assert (len(index.requests), len(host.deferred)) == (6, 1)
    assert sorted(path.name[0] for path in host.directory.iterdir()) == [".", "2", "3", "c"]
    host.source = host.root / "second"
    assert (host.install()["version"][0], host.calls) == ("2", ["module"])


def test_controller_uploads_only_what_the_host_lacks(host, wheels):
    with serve(wheels) as index:
        index.contents[f"/files/{BETA}"] = b"other"
        assert host.count(index.url) == (0, 2, 1)
    (line,) = host.shown
    assert line.startswith("upload: [one] could not fetch 1 of 3 packages")
    assert line.endswith("does not match the lock file")


def test_check_mode_and_offline_installation_contact_no_index(host, wheels, monkeypatch):
    with serve(wheels) as index:
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        assert host.install(index.url, check=True)["changed"]
        assert (host.calls, host.directory.exists()) == (["module"], False)
        assert host.count(index.url, wheels=str(wheels)) == (0, 0, 3)
        assert (index.requests, host.shown) == ([], [])


@pytest.mark.slow
def test_damaged_or_no_longer_pinned_wheel_is_not_reused(host, wheels):
    write_wheel(wheels / "dropped-1.0-py3-none-any.whl", {})
    host.release("1")
    host.install()
    (wheels / "dropped-1.0-py3-none-any.whl").unlink()
    (host.directory / _kept_wheels.STORE / ALPHA).write_bytes(b"PK")
    write_wheel(wheels / BETA, {"beta.py": "rebuilt = True"})
    host.release("2")
    assert host.count() == (1, 0, 2)
    assert host.find("beta.py").read_text() == "rebuilt = True"


@pytest.mark.slow
def test_installer_comes_from_its_wheel_and_is_not_installed(host, monkeypatch):
    (host.root / "installer.py").write_text("raise SystemExit('the wrong one')")
    monkeypatch.setenv("PYTHONPATH", str(host.root))
    monkeypatch.chdir(host.root)
    assert host.count() == (0, 0, 3)
    assert not list(host.find("beta.py").parent.glob("installer*"))


def test_failure_of_the_installer_is_reported_and_leaves_nothing(host, wheels):
    write_installer(wheels, "raise OSError('No space left on device')")
    host.release("1")
    assert host.install()["msg"].endswith("cannot unpack the wheels: OSError: No space left on device")
    assert not list(host.directory.iterdir())


def test_interrupted_run_keeps_its_intact_downloads(host, wheels, monkeypatch):
    with serve(wheels) as index, monkeypatch.context() as patch:
        patch.setattr(action, "pack", lambda *_: sys.exit())
        with pytest.raises(SystemExit):
            host.install(index.url)
    (host.directory / _kept_wheels.STORE / BETA).write_bytes(b"PK")
    assert host.count() == (2, 0, 1)


@pytest.mark.slow
def test_portable_python_is_uploaded_once(host, monkeypatch):
    (host.root / "python.tar").write_text("packages")
    monkeypatch.setattr(action, "gather_python", lambda *_: host.root / "python.tar")
    monkeypatch.setattr(_python, "install_portable", lambda *_: Path(sys.executable).resolve())
    host.install(python="portable")
    assert host.calls.count("upload") == 2
    host.release("2")
    assert host.count(python="portable") == (3, 0, 0)


@pytest.mark.parametrize(("daemon", "beta"), [("import absent", ""), ("", "import absent")])
def test_broken_dependency_fails_the_installation(host, wheels, daemon, beta):
    write_wheel(wheels / BETA, {"beta.py": beta})
    host.release("1", daemon)
    message = host.install()["msg"]
    assert "does not load" in message
    assert "No module named 'absent'" in message
    assert not list(host.directory.iterdir())


@pytest.mark.slow
def test_first_installation_compiles_only_what_loads(host, wheels, monkeypatch):
    monkeypatch.delenv("PYTHONPYCACHEPREFIX", raising=False)
    write_wheel(wheels / BETA, {"beta/__init__.py": "", "beta/rare.py": ""})
    host.release("1")
    host.install()
    assert [path.name[:4] for path in host.find("beta").rglob("*.pyc")] == ["__in"]
    subprocess.run(host.deferred[0], check=True)
    assert host.find("beta/__pycache__/rare.*.pyc")
