"""Every decoder of what comes from the network or a disk: whatever it gets, it gives a value or refuses in its own words.

Inputs are right but for a few places, or they would be refused at their first byte. ``SWARM_FUZZ_EXAMPLES`` says how many each decoder gets. What the API's routes
do with requests is in ``tests/unit/core/api/test_fuzz.py``, the name server's packets are in ``tests/unit/core/network/test_dns.py``.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import inspect

from swarm_agent.core.ca import ca, unlock
from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.ca.identity_files import NodeIdentity, load_identity, save_identity
from swarm_agent.core.ca.join_server import Https, Issued, IssueRequest, JoinServer, ReissueRequest
from swarm_agent.core.ca.key_file import KeyFile, LockedKeys, load_keys
from swarm_agent.core.ca.root import given_root, make_root
from swarm_agent.core.ca.tokens import new_token, parse_token
from swarm_agent.core.manager import backup
from swarm_agent.core.node.membership import MembershipRecord, save_membership
from swarm_agent.core.objects.backup_key import shown
from swarm_agent.core.objects.errors import UNDECODABLE, SwarmError
from swarm_agent.core.objects.gotemplate.parser import parse as parse_template
from swarm_agent.core.objects.images import parse_image
from swarm_agent.core.objects.spec.constraints import parse_constraint
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.raft import wire
from swarm_agent.core.raft.core import ConfState, Entry, HardState, Member, SnapshotMeta
from swarm_agent.core.raft.core.conf import ConfChange, decode_change, encode_change
from swarm_agent.core.raft.errors import LogError
from swarm_agent.core.raft.log import Log, Owner
from swarm_agent.core.rpc.grpc import DECODERS
from swarm_agent.core.rpc.messages import TYPES
from swarm_agent.core.store import Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.core.store.snapshots import DamagedSnapshot
from swarm_agent.core.store.writes import CannotApply
from swarm_agent.shared.durations import parse_duration
from swarm_agent.stacks.compose.sources import FilesNeeded, Sources
from swarm_agent.stacks.compose.stack import read_stack
from tests.lib.fake_disk import FakeDisk
from tests.lib.stored_forms import load_membership

pytestmark = pytest.mark.slow

EXAMPLES = int(os.environ.get("SWARM_FUZZ_EXAMPLES", "150"))
MEMBER = Member(1, "n1", "192.0.2.1:2378")
KEY = bytes(range(32))
LOG_OWNER = Owner("c", "n1", 1)


class Decoder(NamedTuple):
    good: bytes
    """An input that it accepts."""
    decode: Callable[[bytes], object]
    refusals: tuple[type[Exception], ...] = (SwarmError,)


def text(good: str, parse: Callable[[str], object], *refusals: type[Exception]) -> Decoder:
    """A decoder of what was a string before, so that bytes which are none never get there."""
    return Decoder(good.encode(), lambda raw: parse(raw.decode(errors="replace")), refusals or (SwarmError,))


ROOT = make_root()
NODE_KEY, NODE_CSR = ca.make_request()
NODE_CERT, _ = ca.sign(ROOT, NODE_CSR, Subject("n1", "worker", "c"), 3600 * 10**9)
ENTRY = encode_entry(
    StoreEntry(1, (Group("g", (Put(Node(id="n1", spec=NodeSpec(labels={"a": "b"}), number=1), 0),)),), "ann")
)
COMPOSE = """
name: shop
services:
  web:
    image: "nginx:${TAG:-1}"
    ports: ["8080:80/udp", {target: 90, published: 91}]
    environment: {A: "b"}
    volumes: [data:/data:ro]
    deploy: {replicas: 2, resources: {limits: {cpus: "0.5", memory: 1g}}, update_config: {delay: 10s}}
    healthcheck: {test: [CMD, "true"], interval: 1m30s}
    secrets: [key]
volumes: {data: {}}
secrets: {key: {external: true}}
"""


def the_state() -> bytes:
    store = Store()
    store.apply(1, 1, ENTRY)
    return b"".join(store.snapshot())


def a_backup() -> bytes:
    head = backup.BackupHeader(
        version=backup.VERSION,
        cluster_id="c",
        created=1,
        index=1,
        feature_level=1,
        release="1",
        salt=bytes(16),
    )
    return b"".join(backup.seal(head, KEY, SnapshotMeta(1, 1, ConfState((MEMBER,))), [the_state()]))


def a_frame() -> bytes:
    chunk = wire.SnapshotChunk(1, 2, 3, 4, SnapshotMeta(1, 1, ConfState((MEMBER,))), 0, True, b"data")
    return wire.encode(wire.Frame("c", MEMBER, (chunk, wire.ChunkReceipt(1, 2, 3, 4))))


def read_state(raw: bytes) -> None:
    Store().restore(1, [raw])


def read_compose(raw: bytes) -> None:
    with contextlib.suppress(FilesNeeded):
        read_stack(Sources(files=("/a/compose.yml",), contents={"/a/compose.yml": raw}))


def join(target: str) -> Callable[[bytes], None]:
    """Have a join server answer, whose authority signs whatever is valid."""

    async def issue(asked: Any) -> Issued:
        ca.sign(ROOT, asked.csr, Subject("n2", "worker", "c"), 3600 * 10**9)
        return Issued("n2", "c", "worker", b"", (), b"")

    authority: Any = SimpleNamespace(issue=issue, reissue=issue, root=lambda: ROOT.cert)

    def ask(raw: bytes) -> None:
        door = JoinServer(lambda: NodeIdentity(b"", b"", b""), authority, Https())
        status, _ = asyncio.run(door.answer("POST", target, raw, "192.0.2.1"))
        assert status in {200, 400}, status

    return ask


DECODED: dict[str, Decoder] = {
    "join token": text(new_token(ROOT.digest), parse_token),
    "unlock key": text(unlock.shown(KEY), unlock.parse_unlock_key),
    "backup key": text(shown(KEY), backup.parse_backup_key),
    "a request to join": Decoder(msgspec.json.encode(IssueRequest(NODE_CSR, "token", hostname="h")), join("/v1/issue")),
    "a request for a new certificate": Decoder(msgspec.json.encode(ReissueRequest(NODE_CERT, NODE_CSR, b"proof")), join("/v1/reissue")),
    "certificate signing request": Decoder(NODE_CSR, lambda raw: ca.sign(ROOT, raw, Subject("n2", "worker", "c"), 10**9)),
    "a user's root": Decoder(ROOT.cert, lambda raw: given_root(raw.decode(errors="replace"), ROOT.key.decode(), ca.moment(ca.SYSTEM))),
    "a user's root's key": Decoder(ROOT.key, lambda raw: given_root(ROOT.cert.decode(), raw.decode(errors="replace"), ca.moment(ca.SYSTEM))),
    "a peer's certificate": Decoder(NODE_CERT, ca.presented, (ValueError,)),
    "a proof of a certificate": Decoder(NODE_CERT, lambda raw: ca.is_proof(raw, NODE_CSR, b"proof"), (ValueError,)),
    "Raft frame": Decoder(a_frame(), wire.decode, UNDECODABLE),
    "change of Raft's members": Decoder(encode_change(ConfChange(MEMBER)), decode_change, UNDECODABLE),
    "entry": Decoder(ENTRY, lambda raw: Store().apply(1, 1, raw), (CannotApply, SwarmError)),
    "state": Decoder(the_state(), read_state, (DamagedSnapshot, SwarmError)),
    "backup": Decoder(a_backup(), lambda raw: backup.unseal(raw, KEY)),
    "constraint": text("node.labels.a != b", parse_constraint),
    "duration": text("1h2m3.5s", parse_duration, ValueError),
    "image": text("registry.example:5000/team/web:1@sha256:" + "a" * 64, parse_image),
    "timetable": text("*/5 1-3 * jan,feb mon", lambda cron: Timetable.parse(cron, "Europe/Berlin")),
    "template": text('{{if eq .Service.Name "web"}}{{printf "%s-%d" .Node.ID 1}}{{else}}{{.Task.Slot}}{{end}}', parse_template),
    "Compose file": Decoder(COMPOSE.encode(), read_compose),
}  # fmt: skip


def spoiled(good: bytes, rng: random.Random) -> bytes:
    """The same with one to four places changed, cut out, repeated or added; rarely, something else altogether."""
    if rng.random() < 0.05:
        return rng.randbytes(rng.randrange(40))
    data = bytearray(good)
    for _ in range(rng.randint(1, 4)):
        at = rng.randrange(len(data) + 1)
        length = rng.choice((1, 1, 2, 4, 30))
        match rng.randrange(5):
            case 0:
                data[at : at + length] = rng.randbytes(length)
            case 1 if at < len(data):
                data[at] ^= 1 << rng.randrange(8)
            case 2:
                del data[at : at + length]
            case 3:
                data[at:at] = data[at : at + length] * rng.choice((1, 2, 50))
            case _:
                del data[at:]
    return bytes(data)


@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
@pytest.mark.parametrize("what", DECODED)
def test_a_decoder_refuses_in_its_own_words(what: str) -> None:
    good, decode, refusals = DECODED[what]
    decode(good)

    @settings(max_examples=EXAMPLES)
    @given(st.randoms(use_true_random=False))
    def try_it(rng: random.Random) -> None:
        with contextlib.suppress(*refusals):
            decode(spoiled(good, rng))

    try_it()


def a_member(folder: Path) -> None:
    keys = KeyFile.create(folder, unlock_key=KEY, lock_version=1)
    save_membership(
        folder,
        MembershipRecord(
            cluster_id="c", node_id="n1", role="worker", advertise_host="192.0.2.1", data_addr="192.0.2.1"
        ),
    )
    save_identity(folder, NodeIdentity(NODE_KEY, NODE_CERT, ROOT.cert), keys)


FILES: dict[str, tuple[Callable[[Path], object], tuple[type[Exception], ...]]] = {
    "membership.json": (load_membership, (SwarmError,)),
    "keys.json": (lambda folder: unlocked(load_keys(folder)), (SwarmError,)),
    "certificates/swarm-node.pem": (load_identity, (ValueError,)),
    "certificates/swarm-root-ca.crt": (load_identity, (ValueError,)),
}


def unlocked(keys: object) -> None:
    if isinstance(keys, LockedKeys):
        keys.unlock(KEY)


@pytest.mark.parametrize("name", FILES)
def test_a_changed_file_is_read_or_refused(name: str, tmp_path: Path) -> None:
    """Without its copy, which would restore it."""
    a_member(tmp_path)
    read, refusals = FILES[name]
    good = (tmp_path / name).read_bytes()
    read(tmp_path)
    for copy in tmp_path.rglob(".*.copy"):
        copy.unlink()

    @settings(max_examples=EXAMPLES)
    @given(st.randoms(use_true_random=False))
    def try_it(rng: random.Random) -> None:
        (tmp_path / name).write_bytes(spoiled(good, rng))
        with contextlib.suppress(*refusals):
            read(tmp_path)

    try_it()


@settings(max_examples=EXAMPLES)
@given(st.randoms(use_true_random=False))
def test_a_changed_log_is_read_or_refused(rng: random.Random) -> None:
    disk = FakeDisk(rng)
    log, _ = Log.open(disk.open(), LOG_OWNER, segment_bytes=200)
    for index in range(1, 12):
        log.append(HardState(1, 1, index), (Entry(index, 1, 0, b"data"),))
    for step in log.snapshot_steps(SnapshotMeta(5, 1, ConfState((MEMBER,))), (b"state",), keep_from=4):
        while step():
            pass
    contents = disk.contents()
    name = rng.choice(sorted(contents))
    disk.replace(name, spoiled(contents[name], rng))
    with contextlib.suppress(LogError):
        Log.open(disk.open(), LOG_OWNER)


def example_of(kind: Any, rng: random.Random, depth: int = 0) -> Any:
    """A document of this type, as msgpack holds it. ``kind``: of ``msgspec.inspect``."""
    match kind:
        case inspect.UnionType():
            plain = [one for one in kind.types if isinstance(one, inspect.NoneType)]
            return example_of(rng.choice(plain if plain and depth > 4 else kind.types), rng, depth)
        case inspect.StructType():
            fields = [field for field in kind.fields if field.required or (depth < 5 and rng.random() < 0.5)]
            values = {field.encode_name: example_of(field.type, rng, depth + 1) for field in fields}
            if kind.array_like:
                return [*([kind.tag] if kind.tag is not None else []), *values.values()]
            return values if kind.tag_field is None else {kind.tag_field: kind.tag, **values}
        case inspect.ListType() | inspect.VarTupleType() | inspect.CollectionType():
            return [
                example_of(kind.item_type, rng, depth + 1)
                for _ in range(rng.randrange(3) if depth < 5 else 0)
            ]
        case inspect.TupleType():
            return [example_of(one, rng, depth + 1) for one in kind.item_types]
        case inspect.DictType():
            return (
                {example_of(kind.key_type, rng, depth + 1): example_of(kind.value_type, rng, depth + 1)}
                if depth < 5
                else {}
            )
        case inspect.EnumType():
            return rng.choice([one.value for one in kind.cls])
        case inspect.LiteralType():
            return rng.choice(kind.values)
        case inspect.IntType():
            return rng.choice((0, 1, 7, 2**40))
        case inspect.BoolType():
            return rng.random() < 0.5
        case inspect.FloatType():
            return 0.5
        case inspect.BytesType():
            return b"data"
        case inspect.StrType():
            return rng.choice(("", "a", "n1", "10.0.0.1/24"))
        case _:
            return None


@pytest.mark.parametrize("side", ["request", "reply"])
@pytest.mark.parametrize("name", TYPES)
def test_a_message_between_daemons_is_read_or_refused(name: str, side: str) -> None:
    """Both ways: a node may be hostile, and so may whoever answers it."""
    kind = inspect.type_info(TYPES[name][side == "reply"])
    decode = DECODERS[name][side == "reply"]
    read = 0

    @settings(max_examples=EXAMPLES)
    @given(st.randoms(use_true_random=False))
    def try_it(rng: random.Random) -> None:
        nonlocal read
        good = msgspec.msgpack.encode(example_of(kind, rng))
        with contextlib.suppress(*UNDECODABLE):
            decode(good)
            read += 1
        with contextlib.suppress(*UNDECODABLE):
            decode(spoiled(good, rng))

    try_it()
    assert read, "or nothing was tried"
