create:
  201:
    Id: <id>
    Warnings: []
inspect created:
  Networks:
    front:
      IPAMConfig: null
      Links: null
      Aliases: [alias]
      MacAddress: ''
      DriverOpts: null
      GwPriority: 0
      NetworkID: ''
      EndpointID: ''
      Gateway: ''
      IPAddress: ''
      IPPrefixLen: 0
      IPv6Gateway: ''
      GlobalIPv6Address: ''
      GlobalIPv6PrefixLen: 0
      DNSNames: null
  Ports: {}
  ExposedPorts:
    7000/tcp: {}
  HostConfig:
    NetworkMode: front
    PortBindings:
      7000/tcp:
      - {HostIp: '', HostPort: '8082'}
    Dns: null
inspect running:
  Id: <container plain>
  Created: <str>
  Path: /task
  Args: [serve, hello, '7000']
  State: {Status: running, Running: true, Paused: false, Restarting: false, OOMKilled: false, Dead: false,
    Pid: <int>, ExitCode: 0, Error: '', StartedAt: <time>, FinishedAt: '0001-01-01T00:00:00Z'}
  Image: sha256:<id>
  ResolvConfPath: <host>/docker/containers/<container plain>/resolv.conf
  HostnamePath: <host>/docker/containers/<container plain>/hostname
  HostsPath: <host>/docker/containers/<container plain>/hosts
  LogPath: <host>/docker/containers/<container plain>/<container plain>-json.log
  Name: /plain
  RestartCount: 0
  Driver: overlay2
  Platform: linux
  MountLabel: ''
  ProcessLabel: ''
  ExecIDs: null
  HostConfig:
    Binds: null
    ContainerIDFile: ''
    LogConfig:
      Type: json-file
      Config: {}
    NetworkMode: front
    PortBindings:
      7000/tcp:
      - {HostIp: '', HostPort: '8082'}
    RestartPolicy: {Name: 'no', MaximumRetryCount: 0}
    AutoRemove: false
    VolumeDriver: ''
    VolumesFrom: null
    ConsoleSize: [0, 0]
    CapAdd: null
    CapDrop: null
    Dns: null
    DnsOptions: null
    DnsSearch: null
    ExtraHosts: null
    GroupAdd: null
    IpcMode: private
    Cgroup: ''
    Links: null
    OomScoreAdj: 0
    PidMode: ''
    Privileged: false
    PublishAllPorts: false
    ReadonlyRootfs: false
    SecurityOpt: null
    UTSMode: ''
    UsernsMode: ''
    ShmSize: 67108864
    Runtime: runc
    Isolation: ''
    CpuShares: 0
    Memory: 0
    NanoCpus: 0
    CgroupParent: ''
    BlkioWeight: 0
    BlkioWeightDevice: null
    BlkioDeviceReadBps: null
    BlkioDeviceWriteBps: null
    BlkioDeviceReadIOps: null
    BlkioDeviceWriteIOps: null
    CpuPeriod: 0
    CpuQuota: 0
    CpuRealtimePeriod: 0
    CpuRealtimeRuntime: 0
    CpusetCpus: ''
    CpusetMems: ''
    Devices: null
    DeviceCgroupRules: null
    DeviceRequests: null
    MemoryReservation: 0
    MemorySwappiness: null
    PidsLimit: null
    Ulimits: null
    CpuCount: 0
    CpuPercent: 0
    IOMaximumIOps: 0
    IOMaximumBandwidth: 0
  Mounts: {}
  Config:
    Hostname: <short plain>
    Domainname: ''
    User: ''
    AttachStdin: false
    AttachStdout: false
    AttachStderr: false
    ExposedPorts:
      7000/tcp: {}
    Tty: false
    OpenStdin: false
    StdinOnce: false
    Env: null
    Cmd: [/task, serve, hello, '7000']
    Image: localhost/parity:1
    Volumes: null
    WorkingDir: ''
    Entrypoint: null
    OnBuild: null
    Labels: {}
  NetworkSettings:
    Bridge: ''
    SandboxID: <id>
    SandboxKey: /run/docker/netns/<id>
    Ports:
      7000/tcp:
      - {HostIp: 0.0.0.0, HostPort: '8082'}
      - {HostIp: '::', HostPort: '8082'}
    HairpinMode: false
    LinkLocalIPv6Address: ''
    LinkLocalIPv6PrefixLen: 0
    SecondaryIPAddresses: null
    SecondaryIPv6Addresses: null
    EndpointID: ''
    Gateway: ''
    GlobalIPv6Address: ''
    GlobalIPv6PrefixLen: 0
    IPAddress: ''
    IPPrefixLen: 0
    IPv6Gateway: ''
    MacAddress: ''
    Networks:
      front:
        IPAMConfig: {IPv4Address: <plain@front>}
        Links: null
        Aliases: [alias]
        MacAddress: <mac>
        DriverOpts: null
        GwPriority: 0
        NetworkID: <front>
        EndpointID: <id>
        Gateway: ''
        IPAddress: <plain@front>
        IPPrefixLen: 16
        IPv6Gateway: ''
        GlobalIPv6Address: ''
        GlobalIPv6PrefixLen: 0
        DNSNames: [plain, alias, <short plain>]
inside plain:
  hostname: [<short plain>]
  own address: [<plain@front>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, <plain@front> <short plain>: true}
  resolv.conf: [nameserver 127.0.0.11]
  dns options: ['options ndots:0']
  addresses: {127.0.0.1/8: true, <plain@front>/16: true, <gwbridge>: true}
  interfaces: {<plain@front>/16 mtu 1450: true}
  gateway interface: [eth1 mtu 1500]
  routes: {default via <gwbridge>: true, <subnet@front>/16 scope link src <plain@front>: true, <gwbridge> scope link src <gwbridge>: true}
  outside: [192.0.2.254]
  lan: [reachable]
  environment: [HOME=/, HOSTNAME=<short plain>, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
  mounts: [/ rw, /etc/hostname rw, /etc/hosts rw, /etc/resolv.conf rw]
  eth0: [<plain@front>/16]
ps plain:
  200:
  - Id: <container plain>
    Names: [/plain]
    Image: localhost/parity:1
    ImageID: sha256:<id>
    Command: /task serve hello 7000
    Created: <int>
    Ports:
    - {IP: 0.0.0.0, PrivatePort: 7000, PublicPort: 8082, Type: tcp}
    - {IP: '::', PrivatePort: 7000, PublicPort: 8082, Type: tcp}
    Labels: {}
    State: running
    HostConfig: {NetworkMode: front}
    NetworkSettings:
      Networks:
        front:
          IPAMConfig: {IPv4Address: <plain@front>}
          Links: null
          Aliases: null
          MacAddress: <mac>
          DriverOpts: null
          GwPriority: 0
          NetworkID: <front>
          EndpointID: <id>
          Gateway: ''
          IPAddress: <plain@front>
          IPPrefixLen: 16
          IPv6Gateway: ''
          GlobalIPv6Address: ''
          GlobalIPv6PrefixLen: 0
          DNSNames: null
    Mounts: {}
remove network in use: '400 rpc error: code = FailedPrecondition desc = network <front> is in use by task
  <id>'
inspect stopped:
  Networks:
    front:
      IPAMConfig: null
      Links: null
      Aliases: [alias]
      MacAddress: ''
      DriverOpts: null
      GwPriority: 0
      NetworkID: <front>
      EndpointID: ''
      Gateway: ''
      IPAddress: ''
      IPPrefixLen: 0
      IPv6Gateway: ''
      GlobalIPv6Address: ''
      GlobalIPv6PrefixLen: 0
      DNSNames: [plain, alias, <short plain>]
  Ports: {}
  ExposedPorts:
    7000/tcp: {}
  HostConfig:
    NetworkMode: front
    PortBindings:
      7000/tcp:
      - {HostIp: '', HostPort: '8082'}
    Dns: null
container events: [create, destroy, die, kill, start, stop]
die event:
- status: die
  id: <container plain>
  from: localhost/parity:1
  Type: container
  Action: die
  Actor:
    ID: <container plain>
    Attributes: {execDuration: <str>, exitCode: '0', image: 'localhost/parity:1', name: plain}
  scope: local
  time: <int>
  timeNano: <int>
network events:
  connect front:
    Type: network
    Action: connect
    Actor:
      ID: <front>
      Attributes: {container: <container plain>, name: front, type: overlay}
    scope: local
    time: <int>
    timeNano: <int>
  disconnect front:
    Type: network
    Action: disconnect
    Actor:
      ID: <front>
      Attributes: {container: <container plain>, name: front, type: overlay}
    scope: local
    time: <int>
    timeNano: <int>
rename running: '500 could not add service state for endpoint new to cluster on UpdateDNSNames: cannot
  create entry in table endpoint_table with network id <front> and key <id>, already exists'
