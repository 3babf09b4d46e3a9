"""Updates the cluster record."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_spec
from swarm_agent.core.api.resolve import the_cluster
from swarm_agent.core.ca import external
from swarm_agent.core.ca.root import Roots, without_root
from swarm_agent.core.ca.tokens import new_token
from swarm_agent.core.ca.unlock import new_unlock_key
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import UpdateSwarm
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.spec import validate, without_effect
from swarm_agent.core.objects.spec.defaults import cluster_defaults
from swarm_agent.core.objects.stored.records import Cluster, UnlockKey
from swarm_agent.core.store import Delete, Put


async def update(backend: Leader, command: UpdateSwarm) -> Response:
    validate.cluster(command.spec)
    record = the_cluster(backend.store)
    wanted = external.checked(command.spec.ca_config, record.root_ca)
    filled = cluster_defaults(command.spec)
    known = Roots(record.root_ca, record.next_root)
    roots = await external.wanted_roots(record, wanted, backend.certificates, backend.external_signer)

    def change(now: Cluster) -> list[Put | Delete]:
        backend.admission.check(backend.store, filled)
        renewed = roots.now.digest != known.now.digest  # a token pins the root's certificate
        tokens, digest = now.join_tokens, (roots.now if renewed else now.root_ca).digest
        if command.rotate_worker_token or renewed:
            tokens = msgspec.structs.replace(tokens, worker=new_token(digest, backend.certificates.bits))
        if command.rotate_manager_token or renewed:
            tokens = msgspec.structs.replace(tokens, manager=new_token(digest, backend.certificates.bits))
        unlock = now.unlock
        if not filled.encryption_config.auto_lock_managers:
            unlock = UnlockKey(version=unlock.version + 1) if unlock.key else unlock
        elif not unlock.key or command.rotate_unlock_key:
            unlock = UnlockKey(key=new_unlock_key(backend.certificates.bits), version=unlock.version + 1)
        before = now.spec.ca_config
        if roots != known and Roots(now.root_ca, now.next_root) != known:
            raise FailedPrecondition(
                "another client has changed the root certificate in the meantime: try again"
            )
        config = msgspec.structs.replace(
            without_root(filled.ca_config),
            force_rotate=wanted.force_rotate or before.force_rotate,
            external_cas=wanted.external_cas,
        )
        spec = msgspec.structs.replace(filled, ca_config=config)
        changed = msgspec.structs.replace(
            encryption.replace_spec(now, spec, backend.store.nodes.all()),
            root_ca=roots.now if roots != known else now.root_ca,
            next_root=roots.next if roots != known else now.next_root,
            join_tokens=tokens,
            unlock=unlock,
        )
        return [Put(changed, now.version)]

    said = without_effect.in_cluster(command.spec)
    set_result(backend, response := json_response({"Warnings": said}) if said else Response())
    await write_spec(backend, Cluster, record.id, command.version, "cluster", change)
    return response
