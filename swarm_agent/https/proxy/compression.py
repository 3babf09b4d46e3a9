"""The lines of HAProxy's configuration for the backends that compress. ``compression.lua`` has the decisions.

Compression is a fixed setting of a backend, and costs CPU time for each request. Routes that compress
therefore have backends of their own.
"""

from __future__ import annotations

from typing import Final

BACKEND_PREFIX: Final = "z"
TEXT_TYPES: Final = (
    "text/html text/css text/plain text/javascript text/xml text/csv text/markdown image/svg+xml "
    "application/json application/ld+json application/manifest+json application/problem+json "
    "application/javascript application/x-javascript application/xml application/xhtml+xml "
    "application/atom+xml application/rss+xml"
)

DEFAULTS: Final = f"""\
    compression algo gzip
    compression type {TEXT_TYPES}
    acl gzip req.hdr(accept-encoding) -m reg -i '^gzip *($|; *q=(1|0[.]0*[1-9]))'
    http-request set-var(txn.accepts_gzip) int(1) if gzip !METH_HEAD !{{ req.fhdr(range) -m found }}
    http-request set-var(txn.has_weak_tag) int(1) if {{ req.hdr(if-none-match) -m beg W/ }}
    http-response del-header content-encoding if {{ var(txn.encoding) -m str declined exempt }}
    # A range of the task's bytes would not continue a compressed download.
    http-response del-header accept-ranges if {{ var(txn.encoding) -m str gzip }}
    # HAProxy adds Vary and weakens the ETag only in the responses that it compresses.
    acl revalidated status 304
    acl has_weak_tag var(txn.has_weak_tag) -m found
    acl varies res.hdr(vary) -m str -i accept-encoding *
    http-response replace-header etag '^(".*)' 'W/\\1' if revalidated has_weak_tag
    http-response add-header Vary Accept-Encoding if !varies {{ var(txn.encoding) -m str declined }} \
|| !varies revalidated has_weak_tag
"""

RESPONSE_RULES: Final = """\
    tcp-response content lua.await_completion
    tcp-response content lua.choose_encoding
"""


def is_compressing(backend: str) -> bool:
    return backend.startswith(BACKEND_PREFIX)
