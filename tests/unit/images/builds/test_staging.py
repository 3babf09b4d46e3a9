"""A build omits the files that give access to a swarm, and nothing else."""

import os
from pathlib import Path

import pytest

from swarm_agent.cli.identities.context_file import _pack
from swarm_agent.core.manager import backup
from swarm_agent.core.objects.backup_key import shown
from swarm_agent.images.builds.context import compute_context_digest, list_context
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.staging import stage_contexts
from swarm_agent.shared.client.project_files import read_mounts
from swarm_agent.shared.own_files import OwnFiles

HEAD = backup.BackupHeader(
    version=1, cluster_id="a" * 25, created=0, index=1, feature_level=1, release="", salt=b"s" * 16
)
OURS = {
    "old/state": next(backup.seal(HEAD, bytes(32), None, ())),
    "old/images/sha256/00": b"layer",
    "vault/swarm-2027-01-05T120000Z.backup": b"$ANSIBLE_VAULT;1.1;AES256\n",
    "vault/swarm.key": b"$ANSIBLE_VAULT;1.1;AES256\n",
    "renamed.txt": f"{shown(bytes(32))}\n".encode(),
    "ci.zip": _pack({"meta.json": '{"Name": "ci", "Metadata": {"Description": "swarm-agent identity ci"}}'}),
    "hosts.ini": b"[managers]\nm1 ansible_host=192.0.2.1\n",
    "group_vars/all.yml": b"password: x\n",
    "prod/hosts.yml": b"all:\n  children:\n    managers:\n      hosts:\n        m1:\n",
    "prod/host_vars/m1.yml": b"password: x\n",
    "stated": b"[bosses]\nm1\n",
    "deploy/group_vars/all/main.yml": b"swarm_secrets: []\n",
}
OMITTED = {
    *("old/state", "old/images", "renamed.txt", "ci.zip", "hosts.ini", "group_vars"),
    *("prod/hosts.yml", "prod/host_vars", "stated", "deploy/group_vars"),
    *("vault/swarm-2027-01-05T120000Z.backup", "vault/swarm.key"),
}
THEIRS = {
    "Dockerfile": b"FROM scratch\nCOPY . .\n",
    "backups/swarm.key": b"/key/swarm/psk/1.0.0/\n",
    "backups/swarm.backup": b"of bees",
    "app/roles.ini": b"[managers]\nalice\n",
    "app/README.md": b"[managers]\nm1 ansible_host=192.0.2.1\n",
    "app/site.zip": _pack({"meta.json": "{}"}),
    "oci/blobs/sha256/00": b"layer",
    "other/group_vars/all.yml": b"port: 80\n",
}


def write(folder, files):
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    return OwnFiles([str(folder / "stated")])


def list_files(folder):
    return {str(path.relative_to(folder)) for path in Path(folder).rglob("*") if path.is_file()}


def test_context_without_such_files_is_built_in_place(tmp_path):
    options = {"Context": str(tmp_path)}
    own = write(tmp_path, THEIRS | {"key": OURS["renamed.txt"], ".dockerignore": b"key"})
    with stage_contexts(options, own, pytest.fail) as staged:
        assert staged == options


@pytest.mark.parametrize("can_link", [True, False])
def test_build_omits_and_names_each(tmp_path, monkeypatch, can_link):
    own, notes, digests = write(tmp_path, OURS | THEIRS), [], set()
    (tmp_path / "link").symlink_to("renamed.txt")
    if not can_link:
        monkeypatch.setattr(os, "link", lambda *_: os.stat("/missing"))  # noqa: PTH116
    options = {"Context": str(tmp_path), "AdditionalContexts": {"a": str(tmp_path), "b": "docker-image://b"}}
    for password in ("one", "two"):
        (tmp_path / "group_vars/all.yml").write_text(password)
        with stage_contexts(options, own, notes.append) as staged:
            copy = Path(staged["Context"])
            assert list_files(copy) == list_files(staged["AdditionalContexts"]["a"]) == set(THEIRS)
            assert (copy / "link").readlink() == Path("renamed.txt")
            assert staged["Dockerfile"] == str(copy / "Dockerfile")
            digests.add(compute_context_digest(copy, None))
    assert (len(digests), copy.exists(), list_files(tmp_path)) == (1, False, {*OURS, *THEIRS, "link"})
    assert {one.partition(" (")[0] for one in notes[0].split(", ")} == {f"{tmp_path}/{n}" for n in OMITTED}


def test_ignored_dockerfile_and_rules_reach_the_copy(tmp_path):
    files = {".dockerignore": b".dockerignore\nci", "ci/Dockerfile": b"", "ci/Dockerfile.dockerignore": b"ci"}
    own = write(tmp_path, files | {"key": OURS["renamed.txt"]})
    options = {"Context": str(tmp_path), "Dockerfile": str(tmp_path / "ci/Dockerfile")}
    with stage_contexts(options, own, lambda _names: None) as staged:
        assert list_files(staged["Context"]) == set(files)


def test_mount_omits_them_unless_it_names_one(tmp_path):
    own = write(tmp_path, OURS | THEIRS)
    query = {"Hidden": [], "Private": [], "Writable": False, "IsData": False}
    paths = dict.fromkeys((str(tmp_path), str(tmp_path / "ci.zip")), query)
    found = read_mounts({"Paths": paths, "MaxBytes": 1 << 20, "MaxEntries": 100}, own.classify)
    folder, file = (found[path] for path in paths)
    assert set(folder["Omitted"]) == OMITTED
    assert {one["Path"] for one in folder["Entries"] if one["Kind"] == "file"} == set(THEIRS)
    assert (len(file["Entries"]), file["Omitted"]) == (1, {})


def test_variables_behind_a_link_are_omitted(tmp_path):
    write(tmp_path, {"settings/all/main.yml": b"password: x\n", "settings.txt": b"", "app/settings/a": b""})
    (tmp_path / "group_vars").symlink_to("settings")
    own = OwnFiles(playbooks=str(tmp_path))
    with stage_contexts({"Context": str(tmp_path)}, own, lambda _names: None) as staged:
        assert list_files(staged["Context"]) == {"settings.txt", "app/settings/a"}


def test_digest_covers_the_end_of_a_large_file(tmp_path):
    digests = set()
    for end in (b"a", b"b"):
        (tmp_path / "large").write_bytes(bytes(1 << 20) + end)
        digests.add(compute_context_digest(tmp_path, None))
    assert len(digests) == 2


def stage_variables(folder, instructions, name=".env", ignored="", content="KEY=hush", *, is_secret=False):
    """Return what the build does with a file of variables."""
    files = {"Dockerfile": f"FROM scratch\n{instructions}\n", ".dockerignore": ignored, name: content}
    own, notes = write(folder, {path: text.encode() for path, text in files.items()}), []
    secrets, kind = ([str(folder / name)], "secret") if is_secret else ([], "variables")
    try:
        with stage_contexts({"Context": str(folder)}, own, notes.append, secrets) as staged:
            is_sent = name in list_context(Path(staged["Context"]), None)
    except ImageError as err:
        return "refused" if f"!{name}" in str(err) and "hush" not in str(err) else err
    return "sent" if is_sent else "omitted" if notes == [f"{folder / name} ({kind})"] else "ignored"


@pytest.mark.parametrize(
    ("instructions", "name", "result"),
    [
        *((line, ".env", "refused") for line in ("COPY . .", "add --chown=1:1 ./ /a", "COPY a \\\n * /a/")),
        *((line, ".env", "refused") for line in ('COPY ["/", "/a"]', "COPY .env* ./", "COPY $SOURCE /a")),
        ("RUN --mount=type=cache,target=/c --mount=target=/src make", ".env", "refused"),
        *(("COPY app /app", f"app/{name}", "refused") for name in (".env", ".env.local", "deep/db.env")),
        *(
            (line, ".env", "omitted")
            for line in ("COPY app.py *.txt .", "COPY --from=build . .", "# COPY . .")
        ),
        (
            "RUN --mount=type=bind,source=go.sum,target=go.sum --mount=type=secret,id=a make",
            ".env",
            "omitted",
        ),
        ("COPY ./.env .\nCOPY . .", ".env", "sent"),
        *(
            ("COPY . .", name, "sent")
            for name in (".env.example", "node_modules/a/.env", ".envrc", ".env/a.cfg")
        ),
    ],
)
def test_variables_reach_only_a_build_that_names_them(tmp_path, instructions, name, result):
    assert stage_variables(tmp_path, instructions, name) == result


@pytest.mark.parametrize(
    ("ignored", "result"),
    [
        ("**/.env", "ignored"),
        ("!app/.env", "sent"),
        ("!**/.env*", "sent"),
        (".env", "refused"),
        ("*\n!app", "refused"),
    ],
)
def test_dockerignore_declares_the_wish(tmp_path, ignored, result):
    assert stage_variables(tmp_path, "COPY . .", "app/.env", ignored) == result


def test_file_without_values_needs_no_declaration(tmp_path):
    assert stage_variables(tmp_path, "COPY . .", content="# KEY=a\nKEY=\n") == "sent"


@pytest.mark.parametrize(("own", "shared", "result"), [(".env", "", "omitted"), ("", ".env", "refused")])
def test_dockerfiles_own_rules_decide(tmp_path, own, shared, result):
    (tmp_path / "Dockerfile.dockerignore").write_text(own)
    assert stage_variables(tmp_path, "COPY . .", ignored=shared) == result


def test_additional_context_is_checked_too(tmp_path):
    own = write(tmp_path, {"app/a": b"", "lib/.env": b"KEY=hush"})
    options = {"Context": str(tmp_path / "app"), "AdditionalContexts": {"lib": str(tmp_path / "lib")}}
    with stage_contexts(options | {"DockerfileInline": "COPY . ."}, own, lambda _names: None) as staged:
        assert not list_files(staged["AdditionalContexts"]["lib"])
    options["DockerfileInline"] = "COPY --from=lib . ."
    with pytest.raises(ImageError, match="lib"), stage_contexts(options, own, pytest.fail):
        pass


@pytest.mark.parametrize(
    ("instructions", "ignored", "result"),
    [
        ("COPY . .", "", "refused"),
        ("COPY keys keys", "*\n!keys", "refused"),
        ("COPY . .", "keys", "ignored"),
        ("COPY . .", "!keys/db.txt", "sent"),
        ("COPY keys/db.txt .", "", "sent"),
        ("COPY src .", "", "omitted"),
    ],
)
def test_secret_reaches_only_a_build_that_names_it(tmp_path, instructions, ignored, result):
    assert stage_variables(tmp_path, instructions, "keys/db.txt", ignored, "hush", is_secret=True) == result
