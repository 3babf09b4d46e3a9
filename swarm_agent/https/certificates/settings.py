"""Checks and applies the settings of the ACME account. Pure. No error quotes the binding's key."""

from __future__ import annotations

import base64
import hashlib
import json
import re
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace

from swarm_agent.core.ca import ca
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.stored.certificate_records import AcmeAccount, AcmeSettings

MAX_TEXT = 1000
MAX_ROOTS_BYTES = 32 << 10
_EMAIL = re.compile(r"[^\s@,?]{1,64}@[A-Za-z0-9-]{1,63}(\.[A-Za-z0-9-]{1,63})+")
_BASE64URL = re.compile(r"[A-Za-z0-9_-]+")
_NAMES = {
    "directory": "directory",
    "email": "e-mail address",
    "trusted_roots": "CA certificate",
    "eab_key_id": "external account binding",
    "eab_hmac_key": "external account binding",
    "dns_provider": "DNS provider",
    "dns_names": "names for DNS-01",
}


def normalize(given: AcmeSettings) -> AcmeSettings:
    """Return the settings as they are stored. Raises UserError."""
    for field in ("directory", "email", "eab_key_id", "eab_hmac_key"):
        text = getattr(given, field)
        if len(text) > MAX_TEXT or " " in text or not (text.isascii() and text.isprintable()):
            raise UserError(
                f"the {_NAMES[field]} may have at most {MAX_TEXT} ASCII characters, without spaces"
            )
    try:
        url = urlsplit(given.directory)
        valid = url.scheme == "https" and url.hostname and url.port != 0 and "@" not in url.netloc
    except ValueError:
        valid = False
    if not valid:
        raise UserError("the ACME directory must have the form https://HOST[:PORT]/PATH")
    if given.email and not _EMAIL.fullmatch(given.email):
        raise UserError("the e-mail address must have the form NAME@DOMAIN")
    if bool(given.eab_key_id) != bool(given.eab_hmac_key):
        raise UserError("an external account binding needs both a key id and an HMAC key")
    hmac_key = given.eab_hmac_key.rstrip("=").replace("+", "-").replace("/", "_")
    if given.eab_hmac_key and (not _BASE64URL.fullmatch(hmac_key) or len(hmac_key) % 4 == 1):
        raise UserError("the HMAC key of the external account binding must be base64, as the CA provides it")
    return replace(given, eab_hmac_key=hmac_key, trusted_roots=_normalize_roots(given.trusted_roots))


def _normalize_roots(text: str) -> str:
    if not text:
        return ""
    if len(text) > MAX_ROOTS_BYTES:
        raise UserError(
            f"the directory's CA certificate may have at most {MAX_ROOTS_BYTES} bytes: pass only the root "
            "certificate"
        )
    try:
        return b"".join(one.public_bytes(Encoding.PEM) for one in ca.certificates_in(text.encode())).decode()
    except ValueError:
        raise UserError("the directory's CA certificate must be PEM text, not the name of a file") from None


def configure(stored: AcmeAccount | None, settings: AcmeSettings, source: ca.Source, now: int) -> AcmeAccount:
    """Keep the account, and the pause that the CA asked for, unless the directory or the binding changes."""
    if stored is not None and stored.settings == settings:
        return stored
    if stored is not None and _identify(stored.settings) == _identify(settings):
        return replace(stored, settings=settings, url="", configured_at=now)
    key = source.key()
    return AcmeAccount(
        settings=settings, key=ca.key_pem(key), thumbprint=compute_thumbprint(key), configured_at=now
    )


def _identify(settings: AcmeSettings) -> tuple[str, str]:
    return settings.directory, settings.eab_key_id


def list_changes(before: AcmeSettings | None, after: AcmeSettings | None) -> list[str]:
    if before is None or after is None:
        return [] if before is after else [f"ACME directory {'removed' if after is None else 'added'}"]
    changed = (name for field, name in _NAMES.items() if getattr(before, field) != getattr(after, field))
    return [f"ACME {name} changed" for name in dict.fromkeys(changed)]


def compute_thumbprint(key: ec.EllipticCurvePrivateKey) -> str:
    """RFC 7638, for a key on P-256."""
    point = key.public_key().public_numbers()
    x, y = (encode_base64url(number.to_bytes(32, "big")) for number in (point.x, point.y))
    members = json.dumps({"crv": "P-256", "kty": "EC", "x": x, "y": y}, separators=(",", ":"))
    return encode_base64url(hashlib.sha256(members.encode()).digest())


def encode_base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
