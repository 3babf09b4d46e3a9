"""Gives addresses to containers that belong to no service, on attachable networks.

A stopped container's address is reclaimed when another container asks for it, when the network is full or
removed, and when stopped containers exceed a quarter of a network or 256 on a node.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from swarm_agent.core.control.allocator import (
    free_address,
    free_node_address,
    ready_network,
    requested_address,
)
from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.subnets import Exhausted
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.stored.records import AttachedNetwork, Attachment, Node
from swarm_agent.core.store import Change


class AttachmentController(Controller):
    """Allocates the addresses of each attachment once, and removes attachments whose node is gone. Nodes report the end of their containers."""

    kind = KeyKind.ATTACHMENT
    watches = (Attachment, Node)
    early = True

    def everything(self) -> Iterable[Wanted]:
        return [Key(KeyKind.ATTACHMENT, attachment.id) for attachment in self.store.attachments.all()]

    def interests(self, change: Change) -> Iterable[Wanted]:
        if isinstance(change.row, Attachment):
            return (Key(KeyKind.ATTACHMENT, change.row.id),) if change.new is not None else ()
        if change.new is None:
            return [Key(KeyKind.ATTACHMENT, a.id) for a in self.store.attachments.by("node", change.row.id)]
        return ()

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(f"{key.kind}/{key.id}")
        attachment = p.view.attachments.get(key.id)
        if attachment is None or attachment.refused:
            return
        if p.view.nodes.get(attachment.node_id) is None:
            p.delete(attachment)
        elif not attachment.complete:
            p.put(_allocated(p, attachment))


def _allocated(p: Transaction, attachment: Attachment) -> Attachment:
    try:
        networks = tuple(
            part if part.address or part.local else _with_address(p, part) for part in attachment.networks
        )
        node_address = attachment.node_address or free_node_address(p, attachment.node_id)
    except Exhausted as err:
        return msgspec.structs.replace(attachment, refused=str(err), refused_code=err.cause_code)
    return msgspec.structs.replace(attachment, networks=networks, node_address=node_address)


def _with_address(p: Transaction, part: AttachedNetwork) -> AttachedNetwork:
    network = ready_network(p, part.network_id)
    if part.requested:
        address = requested_address(p.usage, network, part.requested)
    else:
        address = free_address(p.usage, network, ())
    return msgspec.structs.replace(part, address=address)
