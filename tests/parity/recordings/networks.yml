create minimal:
  201: {Id: <minimal>, Warning: ''}
create front:
  201: {Id: <front>, Warning: ''}
create ranged:
  201: {Id: <ranged>, Warning: ''}
create mtu:
  201: {Id: <mtu>, Warning: ''}
create duplicate: 409 network with name minimal already exists
create predefined: 409 network with name host already exists
create invalid name: '400 rpc error: code = InvalidArgument desc = name must be valid as a DNS name component'
create second-ingress: '409 rpc error: code = AlreadyExists desc = ingress network (<id>) is already present'
create no-ipv4: 400 IPv4 cannot be disabled in a Swarm scoped network
create invalid-subnet: '400 invalid network config:

  invalid subnet wide: invalid CIDR block notation'
create foreign-gateway: '400 invalid network config:

  invalid gateway 10.32.0.1: parent subnet 10.31.0.0/24 doesn''t contain this address'
inspect:
  minimal:
    Name: minimal
    Id: <minimal>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: null
      Config:
      - {Subnet: <subnet@pool>/24, Gateway: <gateway@pool>}
    Internal: false
    Attachable: false
    Ingress: false
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers: null
    Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: null
  front:
    Name: front
    Id: <front>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: null
      Config:
      - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Internal: true
    Attachable: true
    Ingress: false
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers: null
    Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: {a: b}
  ranged:
    Name: ranged
    Id: <ranged>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: {a: b, com.docker.network.ipam.serial: 'true'}
      Config:
      - {Subnet: 10.30.0.0/24, IPRange: 10.30.0.128/25, Gateway: 10.30.0.9}
    Internal: false
    Attachable: false
    Ingress: false
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers: null
    Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: null
  mtu:
    Name: mtu
    Id: <mtu>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: null
      Config:
      - {Subnet: <subnet@pool>/24, Gateway: <gateway@pool>}
    Internal: false
    Attachable: false
    Ingress: false
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers: null
    Options: {com.docker.network.driver.mtu: '1300', com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: null
ingress:
  200:
  - Name: ingress
    Id: <id>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: null
      Config:
      - {Subnet: <subnet@ingress>/24, Gateway: <gateway@ingress>}
    Internal: false
    Attachable: false
    Ingress: true
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers: null
    Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: null
local scope: 404 network front not found
create on a worker: 403 This node is not a swarm manager. Use "docker swarm init" or "docker swarm join"
  to connect this node to swarm and try again.
bridge with an overlay's name: 409 network with name ranged already exists
remove in use: '400 rpc error: code = FailedPrecondition desc = network <front> is in use by service <user>'
remove: 204
prune:
  200: [minimal, ranged]
