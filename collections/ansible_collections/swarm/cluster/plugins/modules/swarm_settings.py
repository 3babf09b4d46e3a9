#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare the settings of the whole swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_settings
short_description: Manage swarm settings, and rotate join tokens and the root CA
version_added: 0.1.0
description:
  - Equivalent to C(docker swarm update). Options that are omitted are left unchanged.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: partial
    details:
      - The rotate options act on every run.
options:
  acme:
    description:
      - The ACME account that obtains the certificates of HTTPS routes. It replaces the existing settings.
    type: dict
    version_added: 0.6.0
    suboptions:
      directory:
        description:
          - URL of the CA's directory. An empty string removes the account.
        type: str
        required: true
      agree_to_terms:
        description:
          - Your consent to the CA's terms of service. A directory needs it.
        type: bool
        default: false
      email:
        description:
          - An address at which the CA can contact you.
        type: str
      ca_cert:
        description:
          - The root of the directory's own TLS certificate, PEM, if the hosts do not trust it.
        type: str
      eab_key_id:
        description:
          - The key id of an external account binding, if the CA requires one.
        type: str
      eab_hmac_key:
        description:
          - The HMAC key of that binding.
        type: str
      dns_provider:
        description:
          - The DNS provider for DNS-01, such as V(cloudflare), or V(ddns) for RFC 2136.
        type: str
        version_added: 0.13.0
      dns_secret:
        description:
          - The name of the swarm's secret with that provider's credentials, as lines C(NAME=VALUE).
        type: str
        version_added: 0.13.0
      dns_names:
        description:
          - The wildcards and host names whose certificates are ordered through that provider.
        type: list
        elements: str
        version_added: 0.13.0
      dns_resolvers:
        description:
          - The addresses of the resolvers that find a zone's name servers, in place of the managers' own.
        type: list
        elements: str
        version_added: 0.13.0
  allow_exec:
    description:
      - Whether C(swarmctl exec), C(cp) and C(port-forward), and M(swarm.cluster.swarm_exec), may enter running tasks. A new swarm refuses them.
    type: bool
    version_added: 0.13.0
  autolock_managers:
    description:
      - Whether a manager that restarts stays locked until it gets the unlock key.
    type: bool
  backup_targets:
    description:
      - Backup targets by name, for the service label C(swarm-agent.volume.backup.target). They replace the existing ones.
      - Each has C(repository) and C(secret), and optionally C(env_secret), C(schedule), C(timezone), C(keep) and C(timeout), with the values of the
        service labels of these names. The secrets must exist before a service uses the target.
      - One target may have C(default) set to V(true), and then needs a C(schedule). It backs up the volumes of all services that name no
        target, except caches and those whose backup would stop a task. Added in version 0.14.0.
      - C(verify) is the time between verifications of the newest backup, such as V(720h), or V(off) in quotes. It is a week by default.
      - One target may have C(state_secret), a secret with another password. The swarm's own state is then backed up to it on its C(schedule),
        which is required, and after changes.
    type: dict
    version_added: 0.4.0
  defaults:
    description:
      - Whether the Compose file of a new stack has the meaning of Docker Compose (V(recommended)) or of Docker Swarm (V(docker)).
        Deployed stacks keep theirs.
      - With V(recommended), for example, a service without C(restart) can finish, and C(privileged) works.
    type: str
    choices: [recommended, docker]
    version_added: 0.9.0
  dispatcher_heartbeat_period:
    description:
      - Heartbeat period, such as V(5s). A node is marked down after 0.7 periods without a heartbeat.
    type: str
  encrypt_networks:
    description:
      - Whether all traffic between the nodes is encrypted, as it is by default. If false, only networks with the option C(encrypted) are.
      - Connections may pause for about a second when this changes.
    type: bool
  keep_images:
    description:
      - Whether managers keep a copy of each deployed image that comes from a registry. They need skopeo for it.
    type: bool
    version_added: 0.6.0
  labels:
    description:
      - Labels of the swarm. They replace the existing ones, except those that begin with C(swarm-agent).
    type: dict
  metadata_services:
    description:
      - The full names of the services whose tasks may reach a cloud's metadata service. They replace the existing ones.
    type: list
    elements: str
    version_added: 0.14.0
  node_cert_expiry:
    description:
      - How long the certificates of nodes are valid, such as V(2160h). They are renewed in time.
    type: str
  notification_urls:
    description:
      - Receivers of notifications, as Apprise URLs by name. They replace the existing ones.
    type: dict
    version_added: 0.5.0
  notification_heartbeat_url:
    description:
      - URL that the leader requests every minute, for a service that alerts when the requests stop.
      - An empty string removes it.
    type: str
    version_added: 0.5.0
  stack_policies:
    description:
      - Policies of restricted stacks, by the stack's name. They replace the existing ones.
      - Each may have the lists C(images), C(hosts), C(ports), C(networks), C(secrets), C(configs), C(volumes), C(bind_mounts), C(backup_targets)
        and C(constraints), the dictionary C(labels), and the quota C(max_tasks), C(max_memory) and C(max_cpus).
      - A quota adds up the tasks' limits, or their reservations if those are larger, and counts a global service once for each node.
        With C(max_memory), C(max_cpus) or C(max_pids), each service must set that limit, and its swap may not exceed its memory.
      - C(max_networks) limits the stack's own networks, and C(max_addresses) its addresses on shared ones, where each task and each
        service needs one. C(max_routes) limits the host names of its routes, including redirected ones.
      - C(max_certificates) limits its new ACME certificates in seven days, to 25 by default. Renewals, retries and DNS-01 do not count.
        After you raise it, C(swarmctl certificate renew NAME) ends the wait.
      - The list C(allow) lets the stack's deployers use V(run), V(exec) and V(backup).
      - With V(shared-volumes) in C(allow), the stack's labels may act on volumes that other stacks use.
      - Nothing is changed if an existing object would violate a policy.
    type: dict
    version_added: 0.6.0
  task_history_retention_limit:
    description:
      - Number of terminated tasks to keep for each slot.
    type: int
  trusted_fronts:
    description:
      - Addresses and subnets of the CDNs and load balancers whose C(X-Forwarded-For) and C(X-Forwarded-Proto) the proxy accepts.
      - They replace the existing ones.
    type: list
    elements: str
    version_added: 0.8.0
  trusted_fronts_proxy_protocol:
    description:
      - Addresses and subnets of the load balancers that must use the PROXY protocol.
      - They replace the existing ones.
    type: list
    elements: str
    version_added: 0.8.0
  rotate_worker_token:
    description:
      - Rotate the worker join token.
    type: bool
    default: false
  rotate_manager_token:
    description:
      - Rotate the manager join token.
    type: bool
    default: false
  rotate_unlock_key:
    description:
      - Rotate the manager unlock key.
    type: bool
    default: false
  rotate_ca:
    description:
      - Rotate to a newly generated root CA. All nodes get new certificates, and join tokens change. Tasks are not affected.
    type: bool
    default: false
  signing_ca_cert:
    description:
      - The certificate of your own root CA, PEM. Starts a rotation if it differs from the current one.
        A renewed certificate with the same key replaces the current one at once.
    type: str
  signing_ca_key:
    description:
      - Its private key, PEM, not encrypted. Omit it with O(external_cas).
    type: str
  external_cas:
    description:
      - URLs of servers that keep the key of O(signing_ca_cert) and sign with it, as C(https://ca.example.org:8888). They must support the CFSSL protocol.
    type: list
    elements: str
  wait_timeout:
    description:
      - Seconds to wait until all nodes have certificates of the new root CA. With V(0), do not wait.
    type: int
    default: 300
  resume:
    description:
      - The RV(resume) value of a run that timed out. The module then only waits and changes nothing.
    type: dict
seealso:
  - module: swarm.cluster.swarm_info
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Set the task history limit
  swarm.cluster.swarm_settings:
    task_history_retention_limit: 2

- name: Rotate the join tokens
  swarm.cluster.swarm_settings:
    rotate_worker_token: true
    rotate_manager_token: true

- name: Encrypt the traffic between hosts again after an opt-out
  swarm.cluster.swarm_settings:
    encrypt_networks: true

- name: Declare where volumes are backed up
  swarm.cluster.swarm_settings:
    backup_targets:
      offsite:
        repository: s3:s3.example.com/backups
        secret: restic-password
        env_secret: restic-env
        schedule: "0 3 * * *"
        keep: daily=7,monthly=12
        default: true

- name: Send problems by mail
  swarm.cluster.swarm_settings:
    notification_urls:
      ops: "{{ vault_mail_url }}"

- name: Restrict what the stack shop may use
  swarm.cluster.swarm_settings:
    stack_policies:
      shop:
        images: [postgres]
        hosts: [shop.example.com]
        max_tasks: 20

- name: Obtain certificates from Let's Encrypt
  swarm.cluster.swarm_settings:
    acme:
      directory: https://acme-v02.api.letsencrypt.org/directory
      agree_to_terms: true

- name: Use the root CA of our company
  swarm.cluster.swarm_settings:
    signing_ca_cert: "{{ lookup('ansible.builtin.file', 'ca.crt') }}"
    signing_ca_key: "{{ lookup('ansible.builtin.file', 'ca.key') }}"
"""

RETURN = r"""
changes:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
  sample: ["Orchestration.TaskHistoryRetentionLimit"]
awaited:
  description: The condition that was still pending at the timeout.
  returned: on timeout
  type: str
  sample: all nodes have certificates of the new root CA
resume:
  description: Pass this as O(resume) to continue waiting.
  returned: on timeout
  type: dict
  sample: {"root": true}
settings:
  description: The settings after the change, as the API returns them.
  returned: success
  type: dict
  sample: {"Orchestration": {"TaskHistoryRetentionLimit": 2}}
"""

import re
import time

from ansible.module_utils.parsing.convert_bool import boolean
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _encryption, _metadata, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared import assignments
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid, nanoseconds, text_map

ROTATE = {"rotate_worker_token": "rotateWorkerToken", "rotate_manager_token": "rotateManagerToken", "rotate_unlock_key": "rotateManagerUnlockKey"}


SWITCHES = {"encrypt_networks": _encryption.LABEL, "keep_images": "swarm-agent.keep-images", "allow_exec": "swarm-agent.exec"}
RECOMMENDED = "swarm-agent.recommended-defaults"
TARGET = "swarm-agent.backup-target."


def build_target_labels(targets):
    """Return the swarm's labels that store backup targets. The manager checks their settings."""
    labels = {}
    for name, settings in targets.items():
        path = "backup_targets.%s" % name
        if not isinstance(settings, dict) or not settings:
            raise Invalid(path, "must be a dictionary with repository and secret")
        given = {k: v for k, v in settings.items() if v is not None}
        try:
            if boolean(given.pop("default", False)):  # false is not stored, so that it needs no complete upgrade
                given["default"] = "true"
        except TypeError:
            raise Invalid(path + ".default", "must be true or false")
        for key, value in text_map(given, path).items():
            labels["%s%s.%s" % (TARGET, name, key.replace("_", "-"))] = value
    return labels


def wanted(params, labels=None):
    """``labels``: those that the swarm has."""
    found = []
    if params["rotate_ca"] and params["signing_ca_cert"]:
        raise Invalid("rotate_ca", "cannot be combined with signing_ca_cert")
    if params["external_cas"]:
        if not params["signing_ca_cert"]:
            raise Invalid("external_cas", "needs signing_ca_cert, the certificate of the root CA that these servers sign with")
        if params["signing_ca_key"]:
            raise Invalid("external_cas", "cannot be combined with signing_ca_key")
    elif bool(params["signing_ca_cert"]) != bool(params["signing_ca_key"]):
        raise Invalid("signing_ca_key", "signing_ca_cert and signing_ca_key are required together")
    if params["autolock_managers"] is not None:
        found.append(assignments.FieldAssignment(("EncryptionConfig", "AutoLockManagers"), params["autolock_managers"]))
    switches = {label: params[option] for option, label in SWITCHES.items() if params.get(option) is not None}
    if params.get("defaults") == "recommended" or (params.get("defaults") and RECOMMENDED in (labels or {})):
        switches[RECOMMENDED] = params["defaults"] == "recommended"
    listed = {} if params.get("metadata_services") is None else {_metadata.SETTING: _metadata.build_label(params["metadata_services"])}
    if params["labels"] is not None or params["backup_targets"] is not None:
        stated = dict(labels or {})
        if params["labels"] is not None:
            kept = {label: value for label, value in stated.items() if label.startswith("swarm-agent")}
            stated = dict(kept, **text_map(params["labels"], "labels"))
        if params["backup_targets"] is not None:
            kept = {label: value for label, value in stated.items() if not label.startswith(TARGET)}
            stated = dict(kept, **build_target_labels(params["backup_targets"]))
        stated.update({label: str(on).lower() for label, on in switches.items()})
        found.append(assignments.FieldAssignment(("Labels",), dict(stated, **listed)))
    else:
        found += [assignments.FieldAssignment(("Labels", label), names or None) for label, names in listed.items()]
        if _encryption.LABEL in switches:  # on by default, so false is stored too
            found.append(assignments.FieldAssignment(("Labels", _encryption.LABEL), str(switches.pop(_encryption.LABEL)).lower()))
        found += [assignments.FieldAssignment(("Labels", label), "true" if on else None, as_switch) for label, on in switches.items()]
    if params["task_history_retention_limit"] is not None:
        if params["task_history_retention_limit"] < 0:
            raise Invalid("task_history_retention_limit", "must not be negative")
        found.append(assignments.FieldAssignment(("Orchestration", "TaskHistoryRetentionLimit"), params["task_history_retention_limit"], lambda value: value))
    for option, path in (("dispatcher_heartbeat_period", ("Dispatcher", "HeartbeatPeriod")), ("node_cert_expiry", ("CAConfig", "NodeCertExpiry"))):
        if params[option] is not None:
            found.append(assignments.FieldAssignment(path, nanoseconds(params[option], option)))
    return found


def as_switch(value):
    return value == "true"


def certificate_in(text):
    """Without what openssl may have written around it, and whatever the line ends are."""
    found = re.search("-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", text or "", re.DOTALL)
    return found[0].split() if found else []


def root_changes(params, swarm):
    """What to send so that the swarm gets another root CA; nothing if it has the wanted one, or is about to."""
    if params["rotate_ca"]:
        return {"ForceRotate": (swarm["Spec"]["CAConfig"].get("ForceRotate") or 0) + 1}
    root = params["signing_ca_cert"]
    if not root:
        return {}
    signers = params["external_cas"] or []
    known = swarm["Spec"]["CAConfig"].get("ExternalCAs") or ()
    present = [one["URL"] for one in known if certificate_in(one["CACert"]) == certificate_in(root)]
    if certificate_in(root) == certificate_in(swarm["TLSInfo"]["TrustRoot"]) and signers == present and not swarm["RootRotationInProgress"]:
        return {}
    return {
        "SigningCACert": root,
        "SigningCAKey": params["signing_ca_key"] or "",
        "ExternalCAs": [{"Protocol": "cfssl", "URL": url, "CACert": root} for url in signers],
    }


def is_root_settled(client):
    """Return whether the rotation has ended, and the nodes that are not down trust its root. After an expiry, all may still be down."""
    swarm = client.get("/swarm")
    if swarm["RootRotationInProgress"]:
        return False
    up = [node for node in client.get("/nodes") if node["Status"]["State"] != "down"]
    return {node["Description"]["TLSInfo"]["TrustRoot"] for node in up} == {swarm["TLSInfo"]["TrustRoot"]}


def wait_for_root(client, seconds):
    """Wait until the new root CA is the only one; returns whether it is."""
    deadline = time.monotonic() + seconds
    while not is_root_settled(client):
        if time.monotonic() > deadline:
            return False
        time.sleep(0.5)
    return True


def settle(module, client, result):
    """Return ``result`` when all nodes have certificates of the new root CA, and fail with it if the time runs out."""
    if wait_for_root(client, module.params["wait_timeout"]):
        root = module.params["signing_ca_cert"]
        if root and certificate_in(root) != certificate_in(client.get("/swarm")["TLSInfo"]["TrustRoot"]):
            cause = "the rotation was superseded: the swarm's root CA is not signing_ca_cert (see docker swarm ca)"
            module.fail_json(**dict(result, msg="swarm_settings: " + cause))
        return result
    awaited = "all nodes have certificates of the new root CA"
    why = (
        "timed out (wait_timeout) waiting until %s. docker swarm ca shows how many nodes have a new certificate, and "
        "swarmctl doctor shows what is wrong with the others. A manager that is permanently lost must be demoted and "
        "removed"
    )
    module.fail_json(**dict(result, msg="swarm_settings: " + why % awaited, awaited=awaited, resume={"root": True}))
    raise AssertionError("fail_json does not return")


def declare_policies(module, client):
    """Return the changes. A stack without any key gets a policy that lists nothing."""
    policies = module.params["stack_policies"]
    if policies is None:
        return []
    body = {"Policies": {stack: {} if policy is None else policy for stack, policy in policies.items()}, "Replace": True}
    response = client.change("POST", "/swarm-agent/policies", body=body)
    for warning in response["Warnings"]:
        module.warn(warning)
    return response["Changes"]


def configure_acme(client, acme):
    """Return the changes. The swarm compares the settings, because it never shows the binding's key."""
    if acme is None:
        return []
    names = {"directory": "Directory", "email": "Email", "ca_cert": "CACert", "eab_key_id": "EABKeyID", "eab_hmac_key": "EABHMACKey"}
    body = dict({name: acme[option] or "" for option, name in names.items()}, AgreeToTerms=acme["agree_to_terms"])
    dns = {"dns_provider": "DNSProvider", "dns_secret": "DNSSecret", "dns_names": "DNSNames", "dns_resolvers": "DNSResolvers"}
    body.update({name: acme[option] for option, name in dns.items() if acme[option]})
    return client.change("POST", "/swarm-agent/acme", body=body)["Changes"]


def configure_notifications(client, params):
    """Return the changes. The swarm compares the URLs, because it never shows them."""
    urls, heartbeat_url = params["notification_urls"], params["notification_heartbeat_url"]
    if urls is None and heartbeat_url is None:
        return []
    for position, url in enumerate((urls or {}).values(), 1):
        if not isinstance(url, str):
            raise Invalid("notification_urls", "must have one URL for each name, but entry %d does not" % position)
    body = {"Receivers": urls or {}, "Replace": urls is not None, "HeartbeatURL": heartbeat_url}
    return client.change("POST", "/swarm-agent/notifications", body=body)["Changes"]


def configure_fronts(module, client):
    """Return the changes."""
    params = module.params
    body = {"Headers": params["trusted_fronts"], "ProxyProtocol": params["trusted_fronts_proxy_protocol"]}
    body = {key: ranges for key, ranges in body.items() if ranges is not None}
    if not body:
        return []
    response = client.change("POST", "/swarm-agent/trusted-fronts", body=body)
    for warning in response.get("Warnings", ()):
        module.warn(warning)
    return response["Changes"]


def check_metadata_services(module, client):
    node = client.get("/nodes/" + client.get("/info")["Swarm"]["NodeID"])
    stored = client.get("/swarm")["Spec"]["Labels"].get(_metadata.SETTING, "")
    services = {service["Spec"]["Name"] for service in client.get("/services")}
    label = _metadata.build_label(module.params["metadata_services"])
    for warning in _metadata.check_names(label, stored, services, node["Description"].get("AgentVersion", "0.0")):
        module.warn(warning)


def apply(module):
    wanted(module.params)
    client = _client.Client.of(module)
    # An upgrade stores these two before it replaces the agents, and every release accepts them.
    stated = {option for option, value in module.params.items() if value is not None and value != module.argument_spec[option].get("default")}
    stated -= set(_client.ARGUMENTS)
    _client.require_manager(client, any_release=stated in ({"encrypt_networks"}, {"metadata_services"}) and not module.params["encrypt_networks"])
    if module.params["resume"]:  # an earlier run has changed the root CA, and this one goes on waiting
        return _client.undisturbed(lambda: settle(module, client, {"changed": False, "changes": [], "settings": client.get("/swarm")["Spec"]}))
    if module.params["metadata_services"]:
        check_metadata_services(module, client)
    rotated = [option for option in ROTATE if module.params[option]]
    declared = configure_notifications(client, module.params) + declare_policies(module, client)
    declared += configure_acme(client, module.params["acme"]) + configure_fronts(module, client)

    def step():
        swarm = client.get("/swarm")
        before = swarm["Spec"]
        changed = assignments.difference(before, wanted(module.params, before["Labels"]))
        after = assignments.apply(before, changed)
        root = root_changes(module.params, swarm)
        if changed or rotated or root:
            query = dict({ROTATE[option]: "true" for option in rotated}, version=swarm["Version"]["Index"])
            answer = client.change("POST", "/swarm/update", query, dict(after, CAConfig=dict(after["CAConfig"], **root)))
            for warning in (answer or {}).get("Warnings") or ():
                module.warn(warning)
        result = {
            "changed": bool(changed or rotated or root or declared),
            "changes": [".".join(a.path) for a in changed] + rotated + (["root CA"] if root else []) + declared,
            "settings": after,
            "diff": assignments.diff(before, after, changed),
        }
        if declared:
            result["diff"] = [result["diff"], {"prepared": "\n".join(declared)}]
        if root and not module.check_mode and module.params["wait_timeout"]:
            return settle(module, client, result)
        return result

    return _client.undisturbed(step)


def main():
    spec = dict(
        _client.ARGUMENTS,
        acme={
            "type": "dict",
            "options": {
                "directory": {"type": "str", "required": True},
                "agree_to_terms": {"type": "bool", "default": False},
                "email": {"type": "str"},
                "ca_cert": {"type": "str"},
                "eab_key_id": {"type": "str", "no_log": False},
                "eab_hmac_key": {"type": "str", "no_log": True},
                "dns_provider": {"type": "str"},
                "dns_secret": {"type": "str", "no_log": False},
                "dns_names": {"type": "list", "elements": "str"},
                "dns_resolvers": {"type": "list", "elements": "str"},
            },
        },
        allow_exec={"type": "bool"},
        autolock_managers={"type": "bool"},
        backup_targets={"type": "dict"},
        defaults={"type": "str", "choices": ["recommended", "docker"]},
        dispatcher_heartbeat_period={"type": "str"},
        encrypt_networks={"type": "bool"},
        keep_images={"type": "bool"},
        labels={"type": "dict"},
        metadata_services={"type": "list", "elements": "str"},
        node_cert_expiry={"type": "str"},
        notification_urls={"type": "dict", "no_log": True},
        notification_heartbeat_url={"type": "str", "no_log": True},
        stack_policies={"type": "dict"},
        task_history_retention_limit={"type": "int"},
        trusted_fronts={"type": "list", "elements": "str"},
        trusted_fronts_proxy_protocol={"type": "list", "elements": "str"},
        rotate_worker_token={"type": "bool", "default": False, "no_log": False},
        rotate_manager_token={"type": "bool", "default": False, "no_log": False},
        rotate_unlock_key={"type": "bool", "default": False, "no_log": False},
        rotate_ca={"type": "bool", "default": False},
        signing_ca_cert={"type": "str"},
        signing_ca_key={"type": "str", "no_log": True},
        external_cas={"type": "list", "elements": "str"},
        wait_timeout={"type": "int", "default": 300},
        resume={"type": "dict"},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_settings", lambda: apply(module), wanted)


if __name__ == "__main__":
    main()
