"""The LAN's name server. ``outside.example`` resolves to 192.0.2.N at the server whose address ends in N."""

import select
import socket
import struct
import sys


def answer(query, server):
    question = query[12 : query.index(b"\0", 12) + 5]
    exists = question.lower().startswith(b"\7outside\7example\0")
    record = b""
    if exists and question.endswith(b"\0\1\0\1"):
        record = struct.pack("!HHHIH4B", 0xC00C, 1, 1, 0, 4, 192, 0, 2, socket.inet_aton(server)[3])
    flags = 0x8180 if exists else 0x8183
    return query[:2] + struct.pack("!5H", flags, 1, bool(record), 0, 0) + question + record


if __name__ == "__main__":
    servers = {socket.socket(type=socket.SOCK_DGRAM): address for address in sys.argv[1:]}
    for server, address in servers.items():
        server.bind((address, 53))
    while True:
        for server in select.select(servers, [], [])[0]:
            query, client = server.recvfrom(4096)
            server.sendto(answer(query, servers[server]), client)
