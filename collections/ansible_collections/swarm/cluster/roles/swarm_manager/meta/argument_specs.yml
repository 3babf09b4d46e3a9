---
argument_specs:
  main:
    short_description: A manager of the swarm
    description:
      - Makes a host a manager of the swarm that other managers in the inventory belong to, or of a new one.
    author:
      - The swarm-agent authors
    options:
      swarm_advertise_addr:
        description: >-
          Address advertised to other nodes, or an interface such as eth1. Defaults to the address of the default route.
        type: str
      swarm_managers_group:
        description: The inventory group of the swarm's managers. If unset, C(managers).
        type: str
        version_added: 0.9.0
      swarm_workers_group:
        description: The inventory group of the swarm's workers. If unset, C(workers).
        type: str
        version_added: 0.9.0
      swarm_proxies_group:
        description: The inventory group of the swarm's proxy hosts. If unset, C(swarm_proxies).
        type: str
        version_added: 0.9.0
      swarm_allowed_variables:
        description: Your own variables that begin with C(swarm_) or C(cluster_). The inventory check rejects other unknown names.
        type: list
        elements: str
      swarm_data_path_addr:
        description: Address for overlay traffic. Defaults to the advertise address.
        type: str
      swarm_node_availability:
        description: Node availability. If unset, new nodes are active and existing nodes are unchanged.
        type: str
        choices: [active, pause, drain]
      swarm_node_state:
        description: >-
          V(present), the default, V(absent) or V(lost). C(site.yml) moves the data of an absent host away and removes
          its node. A lost host is off for good and is never contacted: its data comes from standbys or backups.
          The other playbooks leave both out.
        type: raw
      swarm_node_labels:
        description: The complete set of the node's labels. If omitted, labels are not changed.
        type: dict
      swarm_default_addr_pool:
        description: Default address pools for the networks of a new swarm.
        type: list
        elements: str
      swarm_subnet_size:
        description: Prefix length of subnets from the default address pools.
        type: int
      swarm_node_network:
        description: >-
          Internal node network of a new swarm, /8 to /20. Each node uses a /22. Defaults to 10.240.0.0/12, or
          another private range if that overlaps the first manager's networks.
        type: str
      swarm_data_path_port:
        description: VXLAN port (UDP) of a new swarm. Defaults to 4789.
        type: int
      swarm_encrypt_networks:
        description: >-
          Whether all traffic between the nodes is encrypted, which needs WireGuard on each host. If false, only
          networks created with C(--opt encrypted) are. If this is unset, the swarm encrypts, unless it has opted
          out earlier.
        type: bool
      swarm_keep_images:
        description: >-
          Have managers keep a copy of each deployed image that comes from a registry, and install skopeo on
          them. If this is unset, the swarm's setting stays.
        type: bool
      swarm_allow_exec:
        description: >-
          Allow C(swarmctl exec), C(cp) and C(port-forward), and the module C(swarm_exec), in running tasks. If this
          is unset, the swarm's setting stays, which is off at first.
        type: bool
        version_added: 0.13.0
      swarm_metadata_services:
        description: >-
          The full names of the services whose tasks may reach a cloud's metadata service, such as C(shop_web). If
          this is unset, the swarm's list stays, which is empty at first.
        type: list
        elements: str
        version_added: 0.14.0
      swarm_defaults:
        description: >-
          Whether the Compose file of a new stack has the meaning of Docker Compose (C(recommended)) or of Docker
          Swarm (C(docker)). Deployed stacks keep theirs. If this is unset, the swarm's setting stays, which is
          C(docker) at first.
        type: str
        choices: [recommended, docker]
      swarm_backup_targets:
        description: >-
          Backup targets for volumes, by name, as the option C(backup_targets) of the module C(swarm_settings)
          takes them. They replace the swarm's; if this is unset, those stay. A target's C(verify) is the
          time between verifications of the newest backup, or C(off). The one with C(default) set to true backs up
          all services that name none.
        type: dict
      swarm_identities:
        description: >-
          Identities of API clients by name, each with C(role), C(stacks) or C(services), C(privileged_services),
          C(expires), C(ssh_keys), C(confirmed_keys) and C(state).
          An identity or SSH key that is deleted here is suspended; if this is unset, all stay.
        type: dict
      swarm_stack_policies:
        description: >-
          Policies of restricted stacks, as the option C(stack_policies) of the module C(swarm_settings) takes
          them. They replace the swarm's; if this is unset, those stay.
        type: dict
      swarm_notification_urls:
        description: >-
          Receivers of notifications, as Apprise URLs by name. They replace the swarm's; if this is unset, those
          stay. Store them in Ansible Vault.
        type: dict
        no_log: true
      swarm_notification_heartbeat_url:
        description: URL that the leader requests every minute. An empty string removes it; if this is unset, it stays.
        type: str
        no_log: true
      swarm_acme_directory:
        description: >-
          URL of the ACME directory for the certificates of HTTPS routes. An empty string removes it; if this is
          unset, all ACME settings stay.
        type: str
      swarm_acme_agree_to_terms:
        description: Your consent to that CA's terms of service. A directory needs it.
        type: bool
      swarm_acme_email:
        description: An address at which that CA can contact you.
        type: str
      swarm_acme_ca_cert:
        description: Root (PEM) of the directory's own TLS certificate, if the hosts do not trust it.
        type: str
      swarm_acme_eab_key_id:
        description: Key id of an external account binding, if the CA requires one.
        type: str
      swarm_acme_eab_hmac_key:
        description: HMAC key of that binding. Store it in Ansible Vault.
        type: str
        no_log: true
      swarm_acme_dns_provider:
        description: The DNS provider for DNS-01, such as C(cloudflare), or C(ddns) for RFC 2136.
        type: str
      swarm_acme_dns_secret:
        description: Name of the swarm's secret with that provider's credentials, as lines C(NAME=VALUE).
        type: str
      swarm_acme_dns_names:
        description: >-
          Wildcards and host names whose certificates are ordered through that provider. Each serves all routes
          that it covers.
        type: list
        elements: str
      swarm_acme_dns_resolvers:
        description: Addresses of the resolvers that find a zone's name servers, if the managers' own show an internal zone.
        type: list
        elements: str
      swarm_trusted_fronts:
        description: >-
          Addresses and subnets of the CDNs and load balancers whose C(X-Forwarded-For) the proxy accepts.
          An empty list removes them; if unset, they stay.
        type: list
        elements: str
      swarm_trusted_fronts_proxy_protocol:
        description: The same for load balancers that use the PROXY protocol.
        type: list
        elements: str
      swarm_signing_ca_cert:
        description: >-
          Root CA certificate (PEM) for a new swarm. Generated if unset. An existing swarm takes a later certificate
          for the same key; for another key, run C(rotate_ca.yml).
        type: str
      swarm_signing_ca_key:
        description: Unencrypted private key (PEM) of that CA. Store it in Ansible Vault.
        type: str
        no_log: true
      swarm_remove_unlisted_after:
        description: >-
          How long a worker that the inventory no longer lists must have been down before C(site.yml) removes it, such as C(30m).
          A node with data stays. If unset, or with C(--limit), none is removed.
        type: str
      swarm_force_init:
        description: Initialize a new swarm even if some managers are unreachable and may belong to one.
        type: bool
      swarm_begin_without_all:
        description: Alias of C(swarm_force_init).
        type: bool
