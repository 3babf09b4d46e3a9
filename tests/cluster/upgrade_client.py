"""Sends requests until standard input closes, then prints their number and the errors as JSON.

    upgrade_client.py HOST:PORT ...

Each target gets new connections, and requests on connections that stay open. The engine resolves names.
"""

import json
import select
import socket
import sys

TIMEOUT_S = 20
OPEN_CONNECTIONS = 3  # one for each backend


def resolve(name):
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(TIMEOUT_S)
        header = b"\0\1\1\0\0\1" + bytes(6)
        udp.sendto(header + bytes([len(name)]) + name.encode() + b"\0\0\1\0\1", ("127.0.0.11", 53))
        response = udp.recv(512)
    if not response[7]:
        raise OSError(f"no DNS record, response code {response[3] & 15}")
    return socket.inet_ntoa(response[-4:])


def receive(connection):
    if not connection.recv(200):
        raise OSError("connection closed")
    return connection


def connect(target, source=None):
    host, _, port = target.rpartition(":")
    address = (resolve(host) if host.isalpha() else host, port)
    return receive(socket.create_connection(address, TIMEOUT_S, source))


def main(targets):
    # A bound port is not reused for another target. Under format 1's rules, that would reset the connection.
    held = [(target, connect(target, ("", 0))) for target in targets for _ in range(OPEN_CONNECTIONS)]
    print("ready", flush=True)
    requests, errors = 0, set()
    while not select.select([sys.stdin], [], [], 0.05)[0]:
        for target, connection in (*held, *((target, None) for target in targets)):
            requests += 1
            try:
                if connection:
                    connection.sendall(b"ping\n")
                    receive(connection)
                else:
                    connect(target).close()
            except OSError as error:
                errors.add(f"{target}, {'open' if connection else 'new'} connection: {error}")
    print(json.dumps({"requests": requests, "errors": sorted(errors)}))


if __name__ == "__main__":
    main(sys.argv[1:])
