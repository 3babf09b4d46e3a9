"""WireGuard devices: the messages of both kinds, and what is sent to make a device as it should be.

The kernel's messages were recorded from ``wg``, the program of WireGuard's makers: what it sends, and an answer that it reads as stated here.
"""

from __future__ import annotations

import hashlib
import socket
import threading
from pathlib import Path

import pytest

from swarm_agent.core.network.kernel.netlink_format import NLA_F_NESTED, NLA_TYPE_MASK, items
from swarm_agent.core.network.kernel.wireguard import (
    Device,
    DeviceChange,
    UserspaceControl,
    parse_device,
    public_key,
    read_device,
    set_requests,
    set_text,
    update,
)
from swarm_agent.core.network.model.plan import WireGuardPeer

# wg set swarm-wg listen-port 7947 private-key <01...> peer <02...> endpoint 192.0.2.7:7947 persistent-keepalive 25 allowed-ips 10.240.0.7/32
#   peer <03...> remove
SENT_BY_WG = bytes.fromhex(
    "f00000001f000500e2582c6b00000000010100000d000200737761726d2d77670000000024000300010101010101010101010101010101"
    "0101010101010101010101010101010101060006000b1f0000a00008806c00008024000100020202020202020202020202020202020202"
    "02020202020202020202020202021400040002001f0bc0000207000000000000000006000500190000000800030002000000200009801c"
    "0000800600010002000000080002000af00007050003002000000030000080240001000303030303030303030303030303030303030303"
    "0303030303030303030303030800030001000000"
)
# wg showconf: both peers, with their endpoints and addresses; the second one was never heard
READ_BY_WG = bytes.fromhex(
    "00010000060006000b1f0000080007000000000008000100070000000d000200737761726d2d7767000000002400030001010101010101"
    "0101010101010101010101010101010101010101010101010124000400a4e09292b651c278b9772c569f5fa9bb13d906b46ab68c9df9dc"
    "2b4409f8a2097c010880bc0000802400010002020202020202020202020202020202020202020202020202020202020202022400020000"
    "000000000000000000000000000000000000000000000000000000000000001400060000f1536500000000050000000000000006000500"
    "190000000c000800e8030000000000000c000700d00700000000000008000a00010000001400040002001f0bc000020700000000000000"
    "00200009801c00008005000300200000000600010002000000080002000af00007bc000080240001000303030303030303030303030303"
    "03030303030303030303030303030303030324000200000000000000000000000000000000000000000000000000000000000000000014"
    "0006000000000000000000050000000000000006000500190000000c000800e8030000000000000c000700d00700000000000008000a00"
    "010000001400040002001f0cc00002080000000000000000200009801c00008005000300200000000600010002000000080002000af000"
    "08"
)

OWN, A, B = b"\1" * 32, b"\2" * 32, b"\3" * 32
SEVEN = WireGuardPeer("192.0.2.7", 7947, "10.240.0.7")
EIGHT = WireGuardPeer("192.0.2.8", 7948, "10.240.0.8")
NEW = Device(bytes(32), 0, {}, {})


def tree(data: bytes) -> frozenset[object]:
    """The attributes of a message, whatever their order."""
    found = []
    at = 0
    for item in items(data):
        kind = int.from_bytes(data[at + 2 : at + 4], "little")
        found.append((kind & NLA_TYPE_MASK, tree(item) if kind & NLA_F_NESTED else item))
        at += (len(item) + 4 + 3) & ~3
    return frozenset(found)


def test_the_kernel_is_told_what_wg_tells_it() -> None:
    (ours,) = set_requests("swarm-wg", DeviceChange(OWN, 7947, {A: SEVEN}, (B,)))
    theirs = SENT_BY_WG[16:]
    assert ours[:4] == theirs[:4], "command and version"
    assert tree(ours[4:]) == tree(theirs[4:])


def test_a_thousand_peers_are_told_in_pieces() -> None:
    peers = {hashlib.sha256(bytes([n % 256, n // 256])).digest(): SEVEN for n in range(1000)}
    bodies = list(set_requests("swarm-wg", DeviceChange(OWN, 7947, peers)))
    assert all(len(body) < 1 << 16 for body in bodies)
    assert b"".join(bodies).count(OWN) == 1, "the key is sent once"
    assert sum(b"".join(bodies).count(key) for key in peers) == 1000


def test_a_device_is_read_as_wg_reads_it() -> None:
    found = read_device([READ_BY_WG])
    assert found == Device(public_key(OWN), 7947, {A: SEVEN, B: EIGHT}, {A: 1700000000, B: 0})


def test_what_is_told_is_what_is_missing() -> None:
    first = update(NEW, OWN, 7947, {A: SEVEN}, following=False)
    assert first == DeviceChange(OWN, 7947, {A: SEVEN})
    there = Device(public_key(OWN), 7947, {A: SEVEN}, {A: 0})
    assert update(there, OWN, 7947, {A: SEVEN}, following=False) is None
    assert update(there, None, 7947, {A: SEVEN}, following=False) is None
    assert update(there, OWN, 7947, {B: EIGHT}, following=False) == DeviceChange(add={B: EIGHT}, remove=(A,))
    assert update(there, OWN, 7000, {A: SEVEN}, following=False) == DeviceChange(port=7000)


def test_a_peer_may_be_heard_from_another_of_its_addresses() -> None:
    moved = WireGuardPeer("198.51.100.7", 7947, SEVEN.address)
    heard = Device(public_key(OWN), 7947, {A: moved}, {A: 1700000000})
    assert update(heard, OWN, 7947, {A: SEVEN}, following=True) is None
    assert update(heard, OWN, 7947, {A: SEVEN}, following=False) == DeviceChange(add={A: SEVEN})
    silent = Device(public_key(OWN), 7947, {A: moved}, {A: 0})
    assert update(silent, OWN, 7947, {A: SEVEN}, following=True) == DeviceChange(add={A: SEVEN})


# --- wireguard-go ----------------------------------------------------------------------------------------------------
ANSWER = f"""private_key={OWN.hex()}
listen_port=7947
public_key={A.hex()}
preshared_key={bytes(32).hex()}
protocol_version=1
endpoint=192.0.2.7:7947
last_handshake_time_sec=1700000000
last_handshake_time_nsec=545995207
tx_bytes=5260
rx_bytes=5476
persistent_keepalive_interval=25
allowed_ip=10.240.0.7/32
errno=0

"""


def test_wireguard_gos_answer_is_read() -> None:
    assert parse_device(ANSWER) == Device(public_key(OWN), 7947, {A: SEVEN}, {A: 1700000000})
    assert parse_device("errno=0\n\n") == NEW


def test_what_wireguard_go_is_told() -> None:
    assert set_text(DeviceChange(OWN, 7947, {A: SEVEN}, (B,))) == (
        f"set=1\nprivate_key={OWN.hex()}\nlisten_port=7947\npublic_key={B.hex()}\nremove=true\npublic_key={A.hex()}\n"
        "endpoint=192.0.2.7:7947\npersistent_keepalive_interval=25\nreplace_allowed_ips=true\nallowed_ip=10.240.0.7/32\n\n"
    )


def test_a_refusal_and_an_end_of_wireguard_go_are_errors(tmp_path: Path) -> None:
    control = UserspaceControl("swarm-wg", tmp_path)
    assert not control.answers(), "there is no such program"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "swarm-wg.sock"))
        listener.listen()

        def answer() -> None:
            for said in (b"errno=-22\n\n", b"errno="):
                connection, _ = listener.accept()
                with connection:
                    connection.recv(4096)
                    connection.sendall(said)

        thread = threading.Thread(target=answer)
        thread.start()
        with pytest.raises(OSError, match="refused the settings") as refused:
            control.write(DeviceChange(port=1))
        assert refused.value.errno == 22
        with pytest.raises(OSError, match="exited during a request to"):
            control.read()
        thread.join()
