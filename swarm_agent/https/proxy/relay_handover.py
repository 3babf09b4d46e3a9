"""The frontend that serves the last requests of a process that the previous release has configured.

Before HAProxy 3.0, that process sends each request through a Unix socket, on which it stops listening at the
reload. Without this frontend in its successor, each of its clients' connections would get one 503.
"""

from __future__ import annotations

from typing import Final

BACKEND: Final = "relay"  # in the old process
UNNEEDED_FROM: Final = (3, 0)

# The header has the route's backend, two unused fields, the name of a sticky cookie, and the client's task.
SECTION: Final = """\
frontend relay-exit from common
    bind unix@{directory}/sockets/relay.sock mode 600
.if !version_atleast(3.0)
    option accept-invalid-http-request
.endif
    http-request set-var(txn.route) req.fhdr(x-swarm-relay)
    http-request del-header x-swarm-relay
    http-request set-var(txn.host) req.fhdr(x-forwarded-host)
    http-request set-var(txn.task) var(txn.route),field(5,:)
    http-request lua.strip if {{ req.fhdr(x-forwarded-prefix) -m found }}
    # gRPC needs the authority, and trailers, which HTTP/1.1 has only after a body of unknown length.
    http-request set-var(txn.type) req.fhdr(content-type)
    acl grpc var(txn.type) -m reg '^application/grpc($|[+;])'
    http-request set-uri https://%[req.fhdr(host)]%[pathq] if grpc
    http-response del-header content-length if grpc
    http-response set-header content-length 0 if grpc {{ res.fhdr(grpc-status) -m found }}
    use_backend %[var(txn.route),field(1,:)]

"""
